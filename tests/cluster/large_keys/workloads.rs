//! How a large key of each type is filled, written and compared.

use super::run;
use crate::util::{Conn, Value};
use std::ops::Range;

/// Elements in a request.
const PAGE: usize = 500;
/// A deadline in the year 2100.
const LATE_MS: usize = 4_102_444_800_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    String,
    List,
    Set,
    Hash,
    Zset,
    Stream,
}

pub struct Workload {
    pub kind: Kind,
    pub key: String,
    /// Elements at the start, a multiple of [`PAGE`].
    pub len: usize,
    /// Bytes of each.
    pub size: usize,
}

impl Workload {
    fn element(&self, number: usize) -> String {
        format!("{number:08}{}", ".".repeat(self.size - 8))
    }

    pub fn fill(&self, conn: &mut Conn) {
        let key = &self.key;
        if self.kind == Kind::Stream {
            run(conn, &[format!("XGROUP CREATE {key} group 0 MKSTREAM")]);
        }
        for start in (0..self.len).step_by(PAGE) {
            let each = |text: &dyn Fn(usize, String) -> String| -> Vec<String> {
                (start..start + PAGE).map(|at| text(at, self.element(at))).collect()
            };
            let all = |text: fn(usize, String) -> String| each(&text).join(" ");
            let lines = match self.kind {
                Kind::String => vec![format!("APPEND {key} {}", each(&|_, it| it).concat())],
                Kind::List => vec![format!("RPUSH {key} {}", all(|_, it| it))],
                Kind::Set => vec![format!("SADD {key} {}", all(|_, it| it))],
                Kind::Zset => vec![format!("ZADD {key} {}", all(|at, it| format!("{at} {it}")))],
                Kind::Hash => {
                    let (fields, time) = (all(|at, _| (at / 2 * 2).to_string()), LATE_MS + start);
                    vec![
                        format!("HSET {key} {}", all(|at, it| format!("{at} {it}"))),
                        format!("HPEXPIREAT {key} {time} FIELDS {PAGE} {fields}"),
                    ]
                }
                Kind::Stream => {
                    let mut lines = each(&|at, it| format!("XADD {key} {at}-1 field {it}"));
                    let half = PAGE / 2;
                    lines.push(format!(
                        "XREADGROUP GROUP group {start} COUNT {half} STREAMS {key} >"
                    ));
                    lines
                }
            };
            run(conn, &lines);
        }
    }

    /// Returns the writes of some rounds. They are short, and show if a round is lost or applied twice.
    pub fn writes(&self, rounds: Range<usize>) -> Vec<String> {
        rounds.flat_map(|round| self.round(round)).collect()
    }

    fn round(&self, round: usize) -> Vec<String> {
        let (key, len) = (&self.key, self.len);
        let (any, half) = (round * 7919 % len, round / 2);
        match self.kind {
            Kind::String => vec![
                format!("APPEND {key} {round},"),
                format!("SETBIT {key} {} {}", any * self.size * 8, round % 3 % 2),
            ],
            Kind::List => vec![
                format!("RPUSH {key} {round} {any}"),
                format!("LMOVE {key} {key} RIGHT LEFT"),
                format!("LSET {key} {half} {round}"),
            ],
            Kind::Set => {
                vec![format!("SADD {key} a{round} b{round}"), format!("SREM {key} a{half}")]
            }
            Kind::Zset => vec![
                format!("ZADD {key} {any}.5 new{round}"),
                format!("ZADD {key} INCR 1.25 new{half}"),
            ],
            Kind::Hash => vec![
                format!("HINCRBY {key} new{half} 1"),
                format!("HPEXPIREAT {key} {} FIELDS 1 {any}", LATE_MS + round),
                format!("HDEL {key} new{}", round / 16 * 2),
            ],
            // Trimming stays behind the group, and leaves most of the long entries.
            Kind::Stream => vec![
                format!("XADD {key} {}-* field {round}", len + half),
                format!("XREADGROUP GROUP group {} COUNT 1 STREAMS {key} >", round % 5),
                format!("XACK {key} group {any}-1"),
                format!("XTRIM {key} MINID ~ {}", (10 * round.isqrt()).min(len / 5)),
            ],
        }
    }

    /// Repeats writes on the model, which must give the replies that the cluster gave.
    pub fn replay(&self, model: &mut Conn, rounds: Range<usize>, replies: Vec<Value>) {
        let (key, mut replies, mut trimmed) = (&self.key, replies.into_iter(), 0);
        for start in rounds.clone().step_by(PAGE) {
            let (mut lines, mut given) = (Vec::new(), Vec::new());
            for (line, reply) in
                self.writes(start..rounds.end.min(start + PAGE)).into_iter().zip(&mut replies)
            {
                // How much `~` removes is up to the server.
                if line.starts_with("XTRIM") {
                    trimmed += reply.int();
                } else {
                    lines.push(line);
                    given.push(reply);
                }
            }
            for ((line, given), expected) in lines.iter().zip(given).zip(run(model, &lines)) {
                assert_eq!(given, expected, "{line}");
            }
        }
        if trimmed > 0 {
            let left = model.cmd(&format!("XLEN {key}")).int() - trimmed;
            assert_eq!(model.cmd(&format!("XTRIM {key} MAXLEN {left}")), Value::Int(trimmed));
        }
    }

    /// Checks that the key has the same contents on both servers.
    pub fn compare(&self, cluster: &mut Conn, model: &mut Conn) {
        let mut both = Both { cluster, model, key: &self.key };
        match self.kind {
            Kind::String => both.by_rank("STRLEN", "GETRANGE", "", 1 << 16),
            Kind::List => both.by_rank("LLEN", "LRANGE", "", PAGE),
            Kind::Zset => both.by_rank("ZCARD", "ZRANGE", "WITHSCORES", PAGE),
            Kind::Set => both.by_name("SCARD", "SSCAN", 1, |both, names| {
                both.same("SMISMEMBER", &names.join(" "));
            }),
            Kind::Hash => both.by_name("HLEN", "HSCAN", 2, |both, names| {
                both.same("HMGET", &names.join(" "));
                both.same("HPEXPIRETIME", &format!("FIELDS {} {}", names.len(), names.join(" ")));
            }),
            Kind::Stream => {
                both.same("XINFO GROUPS", "");
                both.by_id("XRANGE", "", "COUNT", &[0, 1]);
                // Without the idle time.
                both.by_id("XPENDING", "group", "", &[0, 1, 3]);
            }
        }
    }
}

/// Reads a key from two servers, a page at a time.
struct Both<'a> {
    cluster: &'a mut Conn,
    model: &'a mut Conn,
    key: &'a str,
}

impl Both<'_> {
    fn ask(&mut self, command: &str, args: &str) -> [Value; 2] {
        let line = format!("{command} {} {args}", self.key);
        [self.cluster.cmd(&line), self.model.cmd(&line)]
    }

    fn same(&mut self, command: &str, args: &str) -> Value {
        let [found, expected] = self.ask(command, args);
        assert!(!matches!(found, Value::Error(_)), "{command}: {found:?}");
        assert_eq!(found, expected, "{command} {args:.100}");
        found
    }

    fn by_rank(&mut self, len: &str, range: &str, option: &str, page: usize) {
        for start in (0..self.same(len, "").int() as usize).step_by(page) {
            self.same(range, &format!("{start} {} {option}", start + page - 1));
        }
    }

    /// Calls `check` with all names in the model. A scan returns `width` strings for each.
    fn by_name(&mut self, len: &str, scan: &str, width: usize, check: fn(&mut Self, &[String])) {
        let (mut left, mut cursor) = (self.same(len, "").int() as usize, "0".to_owned());
        while left > 0 {
            let page = self.model.cmd(&format!("{scan} {} {cursor} COUNT {PAGE}", self.key));
            let names: Vec<_> =
                page.items()[1].items().iter().step_by(width).map(Value::text).collect();
            check(self, &names);
            (left, cursor) = (left - names.len(), page.items()[0].text());
        }
    }

    /// Compares some columns of rows that begin with an id.
    fn by_id(&mut self, command: &str, group: &str, count: &str, columns: &[usize]) {
        let mut start = "-".to_owned();
        loop {
            let pages = self.ask(command, &format!("{group} {start} + {count} {PAGE}"));
            let [found, expected] = pages.each_ref().map(Value::items);
            assert_eq!(found.len(), expected.len(), "{command} from {start}");
            for (found, expected) in found.iter().zip(expected) {
                let is_same = columns.iter().all(|&at| found.items()[at] == expected.items()[at]);
                assert!(is_same, "{command}: {found:?}, not {expected:?}");
            }
            let Some(last) = found.last() else { return };
            start = format!("({}", last.items()[0].text());
        }
    }
}
