//! Runs any text as a definition and as a search, for tests and the fuzzer.

use super::index::Index;
use super::record::Record;
use super::{Allowance, Answer, Request, Results, Schema, Scope, Wanted, answer, decode, encode};
use crate::extensions::json::{Document, parse};
use crate::resp::{ArgsBuf, Output, Proto, Reply};
use crate::slot::SlotSet;
use crate::store::{AnyObject, Policy, Store};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

const SCHEMA: &str = "ON JSON SCHEMA $.t AS t TEXT INDEXEMPTY $.g AS g TAG INDEXEMPTY INDEXMISSING $.n AS n NUMERIC \
                      $.p AS p GEO $.v AS v VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC COSINE";
const DOCUMENTS: [&str; 4] = [
    r#"{"t":"running dogs, a cat","g":["a","b c"],"n":1,"p":"1,2","v":[1,2]}"#,
    r#"{"t":["dog","éé runs"],"g":true,"n":[2.5,-1],"v":[0,0]}"#,
    r#"{"t":"","g":"","n":null,"v":[-128,127]}"#,
    "{}",
];

fn in_a_minute() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

static INDEX: LazyLock<Index> = LazyLock::new(|| {
    let store = Arc::new(Store::new(0, Policy::NoEviction));
    for (key, text) in (0..).zip(DOCUMENTS) {
        let document = Document::new(&parse(text.as_bytes()).expect("the document is valid"));
        assert!(
            store
                .lock_all(0, 1)
                .put_any(&[key], AnyObject::Extension(Box::new(document)), 0)
                .is_ok()
        );
    }
    let schema = Schema::parse(&Vec::from_iter(SCHEMA.split(' ').map(str::to_owned)))
        .expect("the schema is valid");
    let index = Index::new(store, Arc::new(schema), std::thread::current());
    while index.work(1) {}
    index
});

/// Takes each line as an argument. Nothing may panic, the index may rule out no document that matches, and the steps
/// that a node takes over may change no reply. Returns whether the lines are a valid search.
#[cfg_attr(test, allow(unreachable_pub, reason = "the fuzzer calls it"))]
pub fn check_search(bytes: &[u8]) -> bool {
    let (lines, index) = (bytes.split(|&it| it == b'\n'), &*INDEX);
    drop(Schema::parse(&Vec::from_iter(
        lines.clone().map(|it| String::from_utf8_lossy(it).into_owned()),
    )));
    let is_valid = |command: &str| {
        let words = [command.as_bytes(), b"index"].into_iter().chain(lines.clone());
        let args = ArgsBuf::build(&Vec::from_iter(
            words.chain(["PARAMS", "2", "b", "12"].map(str::as_bytes)),
        ));
        let request = Request::parse(args.args(), index.schema()).ok()?;
        let scope = Scope { slots: &SlotSet::all(), rules: 0, may_read: &|_| true, now: 1 };
        let mut allowance = Allowance::new(in_a_minute(), 1 << 20);
        let ask = |wanted| {
            let answer = answer(index, &scope, wanted, args.args(), allowance.clone()).ok()?;
            encode(&answer)
                .and_then(|it| decode::<Answer>(&it))
                .expect("an answer reaches the coordinator")
                .into()
        };
        let answers: [Option<Answer>; 2] = [Wanted::Rows(None), Wanted::Ranks(None)].map(ask);
        let [answer, staged] = answers;
        let answer = answer?;
        let query = &request.query;
        let records = (0..9).filter_map(|key| {
            index.read(&[key], 1, |it, _| Record::read(index.schema(), it, true).ok())?
        });
        let matching = records
            .filter(|it| query.nearest.is_none() || query.distance(0, it).is_some())
            .filter_map(|it| query.score(&query.filter, &it, None));
        assert_eq!(
            answer.matches as usize,
            matching.take(query.nearest.unwrap_or(usize::MAX)).count()
        );
        let [whole, staged] = [Some(answer), staged].map(|answer| {
            let (results, mut output) =
                (Results::of(&request, answer?, &mut allowance).ok()?, Output::default());
            results.write(&request, &mut Reply::new(&mut output, Proto::Resp3));
            Some(output.take())
        });
        assert_eq!(whole, staged);
        whole
    };
    is_valid("FT.SEARCH").or(is_valid("FT.AGGREGATE")).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_requests_are_refused_or_answered() {
        let requests = [
            "(run* | -\"running dogs\" ~*ogs) @g:{a|b\\ c|\"\"} @n:[(0 +inf]\nWITHSCORES\nSORTBY\nt\nDIALECT\n2",
            "(@t:(éé|'')=>{$weight:2} | @n>=1)=>[KNN 2 @v $b AS d]\nRETURN\n2\nd\n$..*\nDIALECT\n3",
            "@v:[VECTOR_RANGE 1 $b]=>{$yield_distance_as:d} -ismissing(@g)|@p:[1 2 3 km]\nLIMIT\n1\n9",
            "*\nGROUPBY\n1\n@g\nREDUCE\nAVG\n1\nn\nAS\nm\nFILTER\n!(@m*2<=1e-3)||@g=='a'\nSORTBY\n2\n@m\nDESC",
        ];
        let mut random = fastrand::Rng::with_seed(1);
        for request in requests {
            assert!(check_search(request.as_bytes()), "{request}");
            for _ in 0..5000 {
                let (mut bytes, other) =
                    (request.as_bytes().to_vec(), requests[random.usize(..4)].as_bytes());
                for _ in 0..random.usize(1..4) {
                    let (at, from) =
                        (random.usize(..bytes.len() - 4), random.usize(..other.len() - 4));
                    bytes.splice(
                        at..at + random.usize(..5),
                        other[from..][..random.usize(..5)].to_vec(),
                    );
                }
                check_search(&bytes);
            }
        }
    }
}
