//! Random writes and queries of hashes and documents, compared with a model that looks at every key.

use super::*;
use fastrand::Rng;
use serde_json::json;
use std::collections::BTreeMap;

/// One block of vector instructions, and a rest.
const DIMENSIONS: usize = 70;
/// No two have the same stem.
const WORDS: [&str; 7] = ["tea", "teapot", "pot", "green", "greengrocer", "x1", "grün"];

struct Entry {
    words: Vec<&'static str>,
    tags: Vec<String>,
    number: i32,
    vector: Vec<f32>,
}

struct Clause {
    text: String,
    holds: Box<dyn Fn(&Entry) -> bool>,
}

fn word(random: &mut Rng) -> &'static str {
    random.choice(WORDS).unwrap()
}

/// Vectors lie in clusters, within which they differ by less than their codes can tell.
fn vector(random: &mut Rng) -> Vec<f32> {
    let mut center = Rng::with_seed(random.u64(..20));
    (0..DIMENSIONS).map(|_| center.f32() - 0.5 + random.f32() / 200.0).collect()
}

fn blob(vector: &[f32]) -> String {
    format!(
        "\"{}\"",
        String::from_iter(
            vector.iter().flat_map(|it| it.to_le_bytes()).map(|it| format!("\\x{it:02x}"))
        )
    )
}

fn distance(metric: &str, a: &[f32], b: &[f32]) -> f64 {
    let sum = |term: fn(f64, f64) -> f64| {
        a.iter().zip(b).map(|(&a, &b)| term(a.into(), b.into())).sum::<f64>()
    };
    f64::from(match metric {
        "L2" => sum(|a, b| (a - b) * (a - b)),
        "IP" => 1.0 - sum(|a, b| a * b),
        _ => 1.0 - sum(|a, b| a * b) / (sum(|a, _| a * a) * sum(|_, b| b * b)).sqrt(),
    } as f32)
}

fn clause(random: &mut Rng, depth: u8) -> Clause {
    fn new(text: String, holds: impl Fn(&Entry) -> bool + 'static) -> Clause {
        Clause { text, holds: Box::new(holds) }
    }
    let (one, other, number) = (word(random), word(random), random.i32(0..20));
    if depth > 0 && random.u8(..4) > 0 {
        let [a, b] = [(); 2].map(|()| clause(random, depth - 1));
        return match random.u8(..3) {
            0 => {
                new(format!("(({}) {})", a.text, b.text), move |it| (a.holds)(it) && (b.holds)(it))
            }
            1 => new(format!("({}|{})", a.text, b.text), move |it| (a.holds)(it) || (b.holds)(it)),
            _ => new(format!("-{}", a.text), move |it| !(a.holds)(it)),
        };
    }
    match random.u8(..6) {
        0 => new(one.to_uppercase(), move |it| it.words.contains(&one)),
        1 => new(format!("@t:{one}*"), move |it| it.words.iter().any(|word| word.starts_with(one))),
        2 => new(format!("*{one}"), move |it| it.words.iter().any(|word| word.ends_with(one))),
        3 => new(format!("\"{one} {other}\""), move |it| {
            it.words.windows(2).any(|pair| pair == [one, other])
        }),
        4 => new(format!("@g:{{{number}}}"), move |it| it.tags.contains(&number.to_string())),
        _ => new(format!("@n:[({number} 15]"), move |it| it.number > number && it.number <= 15),
    }
}

fn write(conn: &mut Conn, random: &mut Rng, entries: &mut BTreeMap<String, Entry>, is_json: bool) {
    let key = format!("k{}", random.u16(..900));
    if random.u8(..4) == 0 {
        run(conn, &format!("DEL {key}"));
        return drop(entries.remove(&key));
    }
    let words = Vec::from_iter((0..random.u8(..6)).map(|_| word(random)));
    let tags = Vec::from_iter((0..random.u8(..3)).map(|_| random.u8(..20).to_string()));
    let (text, number, vector) = (words.join(", the "), random.i32(0..20), vector(random));
    let line = match is_json {
        true => format!(
            "JSON.SET {key} $ '{}'",
            json!({"t": text, "g": tags, "n": number, "v": vector})
        ),
        false => {
            format!("HSET {key} t '{text}' g '{}' n {number} v {}", tags.join(","), blob(&vector))
        }
    };
    run(conn, &line);
    entries.insert(key, Entry { words, tags, number, vector });
}

fn check_page(conn: &mut Conn, random: &mut Rng, entries: &BTreeMap<String, Entry>, metric: &str) {
    let (Clause { text, holds }, near) = (clause(random, 3), vector(random));
    let mut matches = Vec::from_iter(entries.iter().filter(|(_, it)| holds(it)));
    let distance = |it: &Entry| distance(metric, &near, &it.vector);
    let (kind, nearest) = (random.u8(..3), random.usize(1..12));
    if kind > 0 {
        matches.sort_by(|a, b| distance(a.1).total_cmp(&distance(b.1)));
    }
    let query = match kind {
        0 => {
            matches.sort_by_key(|(_, it)| -it.number);
            format!("'{text}' SORTBY n DESC")
        }
        1 => {
            matches.truncate(nearest);
            format!("'({text})=>[KNN {nearest} @v $v]'")
        }
        _ => {
            let radius = matches.get(nearest).map_or(0.5, |(_, it)| distance(it)).max(0.0);
            matches.retain(|(_, it)| distance(it) <= radius);
            format!("'@v:[VECTOR_RANGE {radius} $v]=>{{$YIELD_DISTANCE_AS: d}} ({text})' SORTBY d")
        }
    };
    let offset = random.usize(..3);
    let reply = run(
        conn,
        &format!(
            "FT.SEARCH i {query} NOCONTENT LIMIT {offset} 8 DIALECT 2 PARAMS 2 v {}",
            blob(&near)
        ),
    );
    let page = Vec::from_iter(matches.iter().skip(offset).take(8).map(|(key, _)| key.as_str()));
    assert_eq!(reply.items()[0].int() as usize, matches.len(), "{query}");
    assert_eq!(Vec::from_iter(reply.items()[1..].iter().map(Value::text)), page, "{query}");
}

fn check_scores(conn: &mut Conn, word: &str, entries: &BTreeMap<String, Entry>) {
    let (all, with) = (
        entries.len() as f64,
        entries.values().filter(|it| it.words.contains(&word)).count() as f64,
    );
    let mean = entries.values().map(|it| it.words.len() as f64).sum::<f64>() / all;
    let score = |entry: &Entry| {
        let times = entry.words.iter().filter(|it| **it == word).count() as f64;
        ((all + 1.0) / (with + 0.5)).ln() * times * 2.2
            / (times + 0.3 + 0.9 * entry.words.len() as f64 / mean)
    };
    let mut best = Vec::from_iter(entries.values().map(score));
    best.sort_by(|a, b| b.total_cmp(a));
    let reply = run(conn, &format!("FT.SEARCH i {word} WITHSCORES NOCONTENT"));
    assert_eq!(reply.items().len(), 21);
    for (row, expected) in reply.items()[1..].chunks(2).zip(best) {
        let scores = [row[1].text().parse().unwrap(), score(&entries[&row[0].text()])];
        assert!(scores.iter().all(|it| (it - expected).abs() < 1e-9), "{scores:?} {expected}");
    }
}

fn agrees_with_the_model(writer: &mut Conn, reader: &mut Conn) {
    let random = &mut Rng::with_seed(crate::cluster::load::from_environment("LARDER_TEST_SEED", 1));
    for (metric, is_json) in [("COSINE", false), ("L2", true), ("IP", false)] {
        let mut entries = BTreeMap::new();
        (0..700).for_each(|_| write(writer, random, &mut entries, is_json));
        let vectors =
            format!("v VECTOR HNSW 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC {metric}");
        let (on, root) = if is_json { ("JSON", "$.") } else { ("HASH", "") };
        let fields = ["t TEXT", "g TAG", "n NUMERIC", &vectors]
            .map(|it| format!("{root}{} AS {it}", &it[..1]));
        run(writer, &format!("FT.CREATE i ON {on} SCHEMA {}", fields.join(" ")));
        for _ in 0..150 {
            check_page(reader, random, &entries, metric);
            (0..3).for_each(|_| write(writer, random, &mut entries, is_json));
        }
        WORDS.iter().for_each(|word| check_scores(reader, word, &entries));
        run(writer, "FT.DROPINDEX i DD");
    }
}

#[test]
fn one_server() {
    let server = Server::lone(&[]);
    agrees_with_the_model(&mut server.conn(), &mut server.conn());
}

#[test]
fn three_servers() {
    let site = Site::new();
    let servers = site.three("");
    agrees_with_the_model(&mut servers[0].conn(), &mut servers[1].conn());
}
