//! Intersections and differences with large keys, which are done as one node would do them: the members of one key are read
//! in pages, and the other keys are asked for just those members. The handler then gets only the members of the result.

use super::job::{self, texts};
use super::nodes::{BATCH, Fetched, Nodes, unexpected};
use crate::collections::Kind;
use crate::command::{Action, Found, Group};
use crate::coordinator::transaction::attempt::Halt;
use crate::resp::raw::{elements, int, text};
use crate::resp::{Args, ArgsBuf, parse_int};
use bytes::Bytes;
use siphasher::sip128::SipHasher13;
use std::collections::{BTreeMap, HashSet};

/// A page has about so many bytes, and at most so many members. Other clients of a node are served between pages.
const PAGE_BYTES: u64 = 1 << 20;
const PAGE_MAX: u64 = 8192;
/// With a LIMIT, the first page has at least so many members, and each further one is larger by this factor.
const PAGE_MIN: u64 = 64;
const GROWTH: u64 = 4;
/// About so many bytes of members are sent to nodes at once.
const ASKED_BYTES: usize = 4 << 20;
/// A large key is subtracted as a whole if the first key has over so many times as many members.
const WHOLE_FACTOR: u64 = 4;

/// A set or a sorted set.
struct Source<'a> {
    key: &'a [u8],
    value: Fetched,
    len: u64,
}

/// A member that may be in the result.
struct Candidate {
    member: Bytes,
    /// Its scores in the sorted sets that have been asked, if the result needs them.
    scores: Vec<Bytes>,
}

impl Source<'_> {
    fn is_set(&self) -> bool {
        self.value.is(Kind::Set)
    }

    /// Returns about `count` members from a cursor on, and the next cursor: 0 at the start and at the end.
    async fn page(
        &self,
        nodes: &mut Nodes<'_>,
        cursor: u64,
        count: u64,
    ) -> Result<(Vec<Candidate>, u64), Halt> {
        let [from, last, most] =
            [cursor, cursor.wrapping_add(count - 1), count].map(|it| it.to_string());
        let words: [&[u8]; 5] = match self.is_set() {
            true => [b"SSCAN", self.key, from.as_bytes(), b"COUNT", most.as_bytes()],
            false => [b"ZRANGE", self.key, from.as_bytes(), last.as_bytes(), b"WITHSCORES"],
        };
        nodes.compute(self.key, &words).await?;
        let reply = nodes.attempt.replies().await?.pop().unwrap_or_default();
        let parts = elements(&reply).ok_or_else(|| unexpected(&reply))?;
        let candidate = |member: &[u8], score: Option<&[u8]>| Candidate {
            member: reply.slice_ref(member),
            scores: Vec::from_iter(score.map(|it| reply.slice_ref(it))),
        };
        if !self.is_set() {
            let words = Vec::from_iter(parts.into_iter().filter_map(|at| text(&reply[at])));
            let page =
                words.as_chunks().0.iter().map(|&[member, score]| candidate(member, Some(score)));
            return Ok((
                page.collect(),
                if cursor + count < self.len { cursor + count } else { 0 },
            ));
        }
        let [next, members] = <[_; 2]>::try_from(parts).map_err(|_| unexpected(&reply))?;
        let next = text(&reply[next]).and_then(|it| str::from_utf8(it).ok()?.parse().ok());
        let page = texts(&reply[members]).map(|member| candidate(member, None));
        Ok((page.collect(), next.ok_or_else(|| unexpected(&reply))?))
    }
}

/// Executes a command whose sources are at these positions. `fetched` has the contents of the small ones.
pub(super) async fn combine<'a>(
    nodes: &mut Nodes<'_>,
    request @ (found, args): (Found, Args<'a>),
    positions: &[usize],
    fetched: BTreeMap<&'a [u8], Option<Fetched>>,
) -> Result<Bytes, Halt> {
    let (intersects, takes_zsets) =
        (found.action != Action::Subtract, found.row.group != Group::Set);
    let fits = |it: &Fetched| it.is(Kind::Set) || takes_zsets && it.is(Kind::Zset);
    let first = args.at(positions[0]);
    let wrong = fetched.iter().find(|(_, value)| value.as_ref().is_some_and(|it| !fits(it)));
    let is_empty = fetched.iter().any(|(&key, it)| it.is_none() && (intersects || key == first))
        || !intersects && positions[1..].iter().any(|&at| args.at(at) == first);
    if wrong.is_some() || is_empty || job::without_keys(nodes.proto, args).starts_with(b"-") {
        // No member matters. The handler knows which error comes first.
        let string = wrong.map(|(key, _)| ArgsBuf::build(&[b"SET", key, b""]));
        return job::execute(nodes, request, Vec::from_iter(string)).await;
    }
    let mut sources = measure(nodes, fetched).await?;
    if !intersects {
        return subtract(nodes, request, first, sources).await;
    }
    let lens = BTreeMap::from_iter(sources.iter().map(|it| (it.key, it.len)));
    sources.sort_by_key(|it| it.len);
    let (options, mut words) = (positions[positions.len() - 1] + 1, Vec::from_iter(args.from(0)));
    if found.action == Action::CountCommon {
        // The arguments are valid, so the last option is the LIMIT that counts.
        let limit = args.from(options).last().and_then(parse_int).filter(|&it| it > 0);
        return count(nodes, &sources, limit.map(i64::unsigned_abs)).await;
    }
    let values =
        collect(nodes, &sources, if takes_zsets { sources.len() } else { 1 }, true).await?;
    // Scores are added up from the smallest source on, which the handler can tell no longer.
    let mut order = Vec::from_iter(0..positions.len());
    order.sort_by_key(|&number| lens[args.at(positions[number])]);
    let weights = Vec::from_iter((options..args.len()).filter(|&at| args.is(at, "WEIGHTS")));
    for (to, from) in order.into_iter().enumerate() {
        words[positions[to]] = if takes_zsets { args.at(positions[from]) } else { sources[0].key };
        weights.iter().for_each(|at| words[at + 1 + to] = args.at(at + 1 + from));
    }
    job::execute(nodes, (found, ArgsBuf::build(&words).args()), values).await
}

/// Returns the keys that exist, with the numbers of their members.
async fn measure<'a>(
    nodes: &mut Nodes<'_>,
    fetched: BTreeMap<&'a [u8], Option<Fetched>>,
) -> Result<Vec<Source<'a>>, Halt> {
    let existing =
        fetched.into_iter().filter_map(|(key, it)| Some(Source { key, value: it?, len: 0 }));
    let mut sources = Vec::from_iter(existing);
    for batch in sources.chunks_mut(BATCH) {
        for source in &*batch {
            let name = if source.is_set() { b"SCARD" } else { b"ZCARD" };
            nodes.compute(source.key, &[name, source.key]).await?;
        }
        for (source, reply) in batch.iter_mut().zip(nodes.attempt.replies().await?) {
            source.len = int(&reply).ok_or_else(|| unexpected(&reply))?.unsigned_abs();
        }
    }
    Ok(sources)
}

async fn subtract(
    nodes: &mut Nodes<'_>,
    request: (Found, Args<'_>),
    first: &[u8],
    mut sources: Vec<Source<'_>>,
) -> Result<Bytes, Halt> {
    sources.sort_by_key(|it| it.key != first);
    let len = sources[0].len;
    let is_asked = |it: &Source<'_>| {
        it.key == first || it.value.content.is_none() && it.len * WHOLE_FACTOR >= len
    };
    let (asked, whole): (Vec<_>, Vec<_>) = sources.into_iter().partition(is_asked);
    let mut values = collect(nodes, &asked, 1, false).await?;
    let (small, large): (Vec<_>, Vec<_>) = whole.iter().partition(|it| it.value.content.is_some());
    // These keys have counted as read already.
    let parcels =
        nodes.gather(&Vec::from_iter(large.iter().map(|it| (it.key, "KEY", None)))).await?;
    let small = small.into_iter().map(|it| (it, it.value.content.clone()));
    let whole = small.chain(large.into_iter().zip(parcels));
    values.extend(whole.filter_map(|(source, parcel)| Some(job::put(source.key, &parcel?))));
    job::execute(nodes, request, values).await
}

/// Returns the reply to SINTERCARD or ZINTERCARD.
async fn count(
    nodes: &mut Nodes<'_>,
    sources: &[Source<'_>],
    limit: Option<u64>,
) -> Result<Bytes, Halt> {
    // A scan may return a member twice. Hashes of 128 bits tell members apart, and take little memory.
    let (hasher, mut seen) = (SipHasher13::new_with_keys(fastrand::u64(..), 0), HashSet::new());
    let (mut walk, most) = (Walk::new(sources, true, limit), limit.unwrap_or(u64::MAX));
    while (seen.len() as u64) < most
        && let Some(page) = walk.next(nodes).await?
    {
        seen.extend(page.iter().map(|it| hasher.hash(&it.member).as_u128()));
    }
    Ok(format!(":{}\r\n", most.min(seen.len() as u64)).into())
}

/// Returns the commands that add the members of a [`Walk`] to the first `needed` sources.
async fn collect(
    nodes: &mut Nodes<'_>,
    sources: &[Source<'_>],
    needed: usize,
    must_have: bool,
) -> Result<Vec<ArgsBuf>, Halt> {
    let (mut walk, mut values) = (Walk::new(sources, must_have, None), Vec::new());
    while let Some(page) = walk.next(nodes).await? {
        let mut zsets = 0;
        for source in sources[..needed].iter().filter(|_| !page.is_empty()) {
            let score = (!source.is_set()).then_some(zsets);
            zsets += usize::from(score.is_some());
            let mut words: Vec<&[u8]> =
                vec![if score.is_some() { b"ZADD" } else { b"SADD" }, source.key];
            for Candidate { member, scores } in &page {
                words.extend(score.map(|at| &scores[at][..]).into_iter().chain([&member[..]]));
            }
            let command = ArgsBuf::build(&words);
            nodes.count(command.args().payload_len() as u64)?;
            values.push(command);
        }
    }
    Ok(values)
}

/// Finds the members of the first source that all others have, or that none has.
struct Walk<'a> {
    sources: &'a [Source<'a>],
    must_have: bool,
    /// Where the next page begins, if there is one, and the number of its members.
    cursor: Option<u64>,
    count: u64,
}

impl<'a> Walk<'a> {
    /// With a `limit`, the first pages are small.
    fn new(sources: &'a [Source<'a>], must_have: bool, limit: Option<u64>) -> Self {
        Walk { sources, must_have, cursor: Some(0), count: limit.unwrap_or(PAGE_MAX).max(PAGE_MIN) }
    }

    /// Returns the members that are left of the next page.
    async fn next(&mut self, nodes: &mut Nodes<'_>) -> Result<Option<Vec<Candidate>>, Halt> {
        let (Some(cursor), [first, others @ ..]) = (self.cursor, self.sources) else {
            return Ok(None);
        };
        let count_max = (PAGE_BYTES * first.len / first.value.bytes.max(1)).clamp(1, PAGE_MAX);
        let count = self.count.min(count_max);
        let (mut page, next) = first.page(nodes, cursor, count).await?;
        (self.cursor, self.count) = ((next != 0).then_some(next), count * GROWTH);
        let bytes: usize = page.iter().map(|it| it.member.len() + size_of::<Bytes>()).sum();
        for others in others.chunks((ASKED_BYTES / bytes.max(1)).clamp(1, BATCH)) {
            if !page.is_empty() {
                page = sift(nodes, page, others, self.must_have).await?;
            }
        }
        Ok(Some(page))
    }
}

/// Returns the candidates that all these sources have, or that none has.
async fn sift(
    nodes: &mut Nodes<'_>,
    page: Vec<Candidate>,
    sources: &[Source<'_>],
    must_have: bool,
) -> Result<Vec<Candidate>, Halt> {
    for source in sources {
        let name: &[u8] = if source.is_set() { b"SMISMEMBER" } else { b"ZMSCORE" };
        let words = [name, source.key].into_iter().chain(page.iter().map(|it| &it.member[..]));
        nodes.compute(source.key, &Vec::from_iter(words)).await?;
    }
    let mut page = Vec::from_iter(page.into_iter().map(Some));
    for reply in nodes.attempt.replies().await? {
        let answers = elements(&reply).filter(|all| all.len() == page.len());
        for (candidate, answer) in page.iter_mut().zip(answers.ok_or_else(|| unexpected(&reply))?) {
            let answer = &reply[answer];
            let has = !matches!(answer, b":0\r\n" | b"$-1\r\n");
            candidate.take_if(|_| has != must_have);
            if let (Some(candidate), Some(score)) = (candidate, text(answer).filter(|_| has)) {
                candidate.scores.push(reply.slice_ref(score));
            }
        }
    }
    Ok(page.into_iter().flatten().collect())
}
