//! Proves from its text that a script uses only the keys that its request declares.
//!
//! A script may use any key, so a client's later requests must normally wait until the script has run. A *confined*
//! script travels like a plain command instead. The proof accepts only simple forms, and fails at anything doubtful:
//!
//! - `redis.call` and `redis.pcall` are only called directly, with a literal name of a command.
//! - Each key of that command is `KEYS[…]`, part of `unpack(KEYS)`, or a variable that never gets another value.
//! - Nothing can change `KEYS`, or reach `redis` by another name.

use crate::command::lookup::find;
use crate::script::Script;
use crate::script::lexer::Token::{self, Number, Symbol, Text, Word};
use crate::script::lexer::tokens;
use crate::spec::{KeyRange, Route, flag};
use std::collections::HashSet;

/// The proof takes quadratic time at worst.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// Globals that give access to other globals. `_VERSION` is a string that a variable for a key could hide.
const DOUBTFUL: [&str; 7] =
    ["_G", "_VERSION", "getfenv", "load", "loadstring", "server", "setfenv"];
/// Functions that only read the table that they get.
const READERS: [&str; 3] = ["ipairs", "pairs", "unpack"];
/// The keywords that may follow a complete statement.
const AFTER_STATEMENT: [&str; 13] = [
    "break", "do", "else", "elseif", "end", "for", "function", "if", "local", "repeat", "return",
    "until", "while",
];

/// Returns whether a script is confined.
pub(crate) fn is_confined(script: &Script) -> bool {
    *script.is_confined.get_or_init(|| proves(script.source()))
}

fn proves(text: &[u8]) -> bool {
    let tokens = (text.len() <= TEXT_BYTES_MAX).then(|| tokens(text)).flatten();
    tokens.is_some_and(|tokens| Code(&tokens).check().is_some())
}

/// An argument of a call.
#[derive(Clone, Copy, PartialEq)]
enum Argument {
    Key,
    /// `unpack(KEYS)`, as the last argument.
    Keys,
    Count(usize),
    /// Any single value.
    Other,
    /// Any number of values.
    Others,
}

#[derive(Clone, Copy)]
struct Code<'a>(&'a [Token<'a>]);

impl<'a> Code<'a> {
    fn at(self, at: usize) -> Token<'a> {
        self.0.get(at).copied().unwrap_or(Symbol(";"))
    }

    /// Returns the token that is this far before a position.
    fn before(self, at: usize, distance: usize) -> Token<'a> {
        self.at(at.wrapping_sub(distance))
    }

    /// Returns the position after the bracket that closes the one at `open`.
    fn close(self, open: usize) -> Option<usize> {
        let mut depth = 0;
        let closes = |token: &Token<'_>| {
            depth += i32::from(matches!(token, Symbol("(" | "[" | "{")));
            depth -= i32::from(matches!(token, Symbol(")" | "]" | "}")));
            depth == 0
        };
        Some(open + 1 + self.0.get(open..)?.iter().position(closes)?)
    }

    /// Returns the position after `KEYS[…]`, if that begins at a position.
    fn after_key(self, at: usize) -> Option<usize> {
        (self.at(at) == Word("KEYS") && self.at(at + 1) == Symbol("["))
            .then(|| self.close(at + 1))?
    }

    /// Returns whether the variable that ends before a position may be assigned to, alone or with others.
    fn is_assigned(self, mut at: usize) -> bool {
        while self.at(at) == Symbol(",") {
            at += 1 + usize::from(matches!(self.at(at + 1), Word(_)));
            loop {
                at = match self.at(at) {
                    Symbol("." | ":") => at + 2,
                    Text(_) => at + 1,
                    Symbol("(" | "[" | "{") => self.close(at).unwrap_or(self.0.len()),
                    _ => break,
                };
            }
        }
        self.at(at) == Symbol("=")
    }

    /// Returns the names in a list that begins at a position, and the position after them.
    fn names(self, mut at: usize) -> (Vec<&'a str>, usize) {
        let mut names = Vec::new();
        while let Word(name) = self.at(at) {
            names.push(name);
            if self.at(at + 1) != Symbol(",") {
                return (names, at + 1);
            }
            at += 2;
        }
        (names, at)
    }

    /// Returns how many values of a list that begins at a position are `KEYS[…]`, before any other one.
    fn leading_keys(self, mut at: usize) -> usize {
        let mut count = 0;
        while let Some(end) = self.after_key(at) {
            let is_whole = match self.at(end) {
                Symbol(symbol) => matches!(symbol, "," | ";"),
                Word(word) => !matches!(word, "and" | "or"),
                _ => false,
            };
            count += usize::from(is_whole);
            if self.at(end) != Symbol(",") {
                break;
            }
            at = end + 1;
        }
        count
    }

    /// Returns the variables that only ever get a declared key. Fails if a name of the proof is given another meaning.
    fn aliases(self) -> Option<HashSet<&'a str>> {
        let (mut aliases, mut others, mut at) = (HashSet::new(), HashSet::from(["self"]), 0);
        while at < self.0.len() {
            let (names, end) = match self.at(at) {
                Word("local") if self.at(at + 1) != Word("function") => self.names(at + 1),
                Word("for") => self.names(at + 1),
                Word("function") => {
                    let open = at + self.0[at..].iter().position(|it| *it == Symbol("("))?;
                    let (mut names, end) = self.names(open + 1);
                    names.extend(self.names(at + 1).0);
                    (names, end)
                }
                Word(name) if self.before(at, 1) != Symbol(".") && self.is_assigned(at + 1) => {
                    (vec![name], at + 1)
                }
                _ => (Vec::new(), at + 1),
            };
            let over_keys =
                [Word("in"), Word("ipairs"), Symbol("("), Word("KEYS"), Symbol(")"), Word("do")];
            let keys = match self.at(at) {
                Word("local") if self.at(end) == Symbol("=") => 0..self.leading_keys(end + 1),
                Word("for") if self.0[end..].starts_with(&over_keys) => 1..2,
                _ => 0..0,
            };
            for (number, name) in names.into_iter().enumerate() {
                if keys.contains(&number) {
                    aliases.insert(name)
                } else {
                    others.insert(name)
                };
            }
            at = end;
        }
        let is_bound = |name: &&str| aliases.contains(name) || others.contains(name);
        let is_hidden = READERS.iter().chain(&["KEYS", "redis"]).any(is_bound);
        (!is_hidden).then(|| &aliases - &others)
    }

    fn check(self) -> Option<()> {
        let aliases = self.aliases()?;
        for (at, &token) in self.0.iter().enumerate() {
            let is_sound = match token {
                // A field of a table has nothing to do with the global of that name.
                _ if matches!(self.before(at, 1), Symbol("." | ":")) => true,
                Word("KEYS") => self.only_reads_keys(at),
                Word("redis") if self.at(at + 1) == Symbol(".") => {
                    !matches!(self.at(at + 2), Word("call" | "pcall"))
                        || self.check_call(at + 3, &aliases).is_some()
                }
                Word(word) => word != "redis" && !DOUBTFUL.contains(&word),
                _ => true,
            };
            is_sound.then_some(())?;
        }
        Some(())
    }

    fn only_reads_keys(self, at: usize) -> bool {
        if let Some(end) = self.after_key(at) {
            return !self.is_assigned(end);
        }
        let is_passed = self.before(at, 1) == Symbol("(")
            && matches!(self.before(at, 2), Word(name) if READERS.contains(&name))
            && !matches!(self.before(at, 3), Symbol("." | ":"));
        // `pairs` and `ipairs` return their table, which only a loop keeps to itself.
        let is_kept = self.before(at, 2) == Word("unpack")
            && matches!(self.at(at + 1), Symbol(")" | ","))
            || self.before(at, 3) == Word("in")
                && [self.at(at + 1), self.at(at + 2)] == [Symbol(")"), Word("do")];
        self.before(at, 1) == Symbol("#") || is_passed && is_kept
    }

    /// Returns the arguments of the call whose bracket is at `open`.
    fn arguments(self, open: usize, aliases: &HashSet<&str>) -> Option<Vec<Argument>> {
        let (last, mut all, mut start) = (self.close(open)? - 1, Vec::new(), open + 1);
        while start < last {
            let mut end = start;
            while end < last && self.at(end) != Symbol(",") {
                // The commas in the body of a function separate no arguments.
                let is_body = matches!(self.at(end), Word(word) if AFTER_STATEMENT.contains(&word));
                (!is_body).then_some(())?;
                let opens = matches!(self.at(end), Symbol("(" | "[" | "{"));
                end = if opens { self.close(end)? } else { end + 1 };
            }
            let is_last = end == last;
            all.push(match self.0[start..end] {
                _ if self.after_key(start) == Some(end) => Argument::Key,
                [Word(name)] if aliases.contains(name) => Argument::Key,
                [Number(digits)] => digits.parse().map_or(Argument::Other, Argument::Count),
                [Word("unpack"), Symbol("("), Word("KEYS"), ..]
                    if is_last && self.close(start + 1) == Some(end) =>
                {
                    Argument::Keys
                }
                [Text(_)] => Argument::Other,
                [.., Symbol(")" | "}" | "...") | Text(_)] if is_last => Argument::Others,
                _ => Argument::Other,
            });
            start = end + 1;
        }
        Some(all)
    }

    fn check_call(self, open: usize, aliases: &HashSet<&str>) -> Option<()> {
        let [Symbol("("), Text(name), Symbol("," | ")"), ..] = self.0.get(open..)? else {
            return None;
        };
        let (row, all) = (find(name)?.row, self.arguments(open, aliases)?);
        if row.has(flag::ANY_NODE) {
            return Some(());
        }
        let is_keyed = matches!(row.route, Route::OneSlot | Route::Split(_) | Route::Combine);
        (is_keyed && !row.keys.is_none() && !row.lock.is_whole()).then_some(())?;
        let rest = all.last().filter(|it| matches!(it, Argument::Keys | Argument::Others));
        // A command with too few arguments fails.
        let is_key = |at: usize| {
            all.get(at).or(rest).is_none_or(|it| matches!(it, Argument::Key | Argument::Keys))
        };
        let holds = |range: &KeyRange| match *range {
            KeyRange::At { first, last: last @ 0.., step } => {
                (first as usize..=last as usize).step_by(step as usize).all(is_key)
            }
            KeyRange::At { first, last, step } => {
                // An expansion may have any length, so it counts for a whole step.
                let end = match rest {
                    Some(_) => all.len().max(first as usize) + step as usize,
                    None => (all.len() + 1).saturating_add_signed(last.into()),
                };
                (first as usize..end).step_by(step as usize).all(is_key)
            }
            KeyRange::Counted(at) => match all.get(at as usize) {
                Some(&Argument::Count(count @ ..=1000)) => {
                    let step = usize::from(row.keys.counted_step);
                    (0..count).all(|number| is_key(at as usize + 1 + number * step))
                }
                _ => false,
            },
            KeyRange::Option(..) | KeyRange::Half(..) => false,
        };
        row.keys.ranges.iter().all(holds).then_some(())
    }
}

#[cfg(test)]
mod tests {
    use super::proves;

    #[test]
    fn common_scripts_are_confined() {
        for text in [
            "return 1",
            "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], ARGV[1]) end return n",
            "if redis.call(\"get\",KEYS[1]) == ARGV[1] then return redis.call(\"del\",KEYS[1]) else return 0 end",
            "local key, other = KEYS[1], KEYS[2] -- redis.call('get', 'x')\nreturn redis.pcall('rename', key, other)",
            "local key = KEYS[1]\nlocal now = redis.call('TIME')\nredis.call('ZADD', key, now[1], 'id:' .. now[2])",
            "for _, key in ipairs(KEYS) do redis.call('set', key, ARGV[1], 'PX', tonumber(ARGV[2])) end",
            "for i = 1, #KEYS do redis.call('hset', KEYS[i], unpack(ARGV)) end --[==[ _G ]] ]==]",
            "return {redis.call('mget', unpack(KEYS)), redis.sha1hex('redis.call'), [[KEYS]]}",
            "redis.call('mset', KEYS[1], 'a', KEYS[2], 'b') redis.call('zunionstore', KEYS[1], 1, KEYS[2], 'WEIGHTS', 2)",
        ] {
            assert!(proves(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn anything_doubtful_fails() {
        for text in [
            "redis.call('get', ARGV[1])",
            "redis.call('get', 'k')",
            "redis.call('get', KEYS[1] .. ':x')",
            "redis.call('get', KEYS[1] or 'x')",
            "redis.call('rename', KEYS[1], 'other')",
            "redis.call('del', KEYS[1], unpack(ARGV))",
            "redis.call('del', KEYS[1], 'other')",
            "redis.call('mset', KEYS[1], unpack(ARGV))",
            "redis.call('rename', KEYS[1], f())",
            "redis.call('rename', unpack(KEYS), 'other')",
            "redis.call('zunionstore', KEYS[1], 2, KEYS[2], 'other')",
            "redis.call('zunionstore', KEYS[1], ARGV[1], KEYS[2])",
            "redis.call('del', unpack(KEYS and ARGV))",
            "redis.call('sort', KEYS[1], 'BY', 'w*')",
            "redis.call('keys', '*')",
            "redis.call('publish', KEYS[1], 'm')",
            "redis.call('object', 'encoding', 'k')",
            "redis.call(ARGV[1], KEYS[1])",
            "redis.call('get' .. 'set', KEYS[1], 'v')",
            "redis.call('\\107eys', KEYS[1])",
            "redis.call 'dbsize'",
            "local call = redis.call call('get', 'k')",
            "local r = redis r.call('get', 'k')",
            "pcall(redis.call, 'get', 'k')",
            "redis['call']('get', 'k')",
            "_G['redis'].call('get', 'k')",
            "loadstring('return redis.call(\"get\", \"k\")')()",
            "KEYS[1] = 'k' redis.call('get', KEYS[1])",
            "local t = {} KEYS[1], t.x[1] = 'k', 1 redis.call('get', KEYS[1])",
            "local t = {} KEYS[1], (t).x = 'k', 1 redis.call('get', KEYS[1])",
            "table.insert(KEYS, 'k') redis.call('get', KEYS[1])",
            "local t = KEYS t[1] = 'k' redis.call('get', KEYS[1])",
            "local _, t = ipairs(KEYS) t[1] = 'k' redis.call('get', KEYS[1])",
            "local KEYS = {'k'} redis.call('get', KEYS[1])",
            "local function f(KEYS) redis.call('get', KEYS[1]) end f(ARGV)",
            "local function unpack() return 'k' end redis.call('get', unpack(KEYS))",
            "local t = {unpack = table.insert} t.unpack(KEYS, 'k') redis.call('get', KEYS[1])",
            "local key = KEYS[1] key = 'k' redis.call('get', key)",
            "local key, x = KEYS[1] key, x = 'k', 1 redis.call('get', key)",
            "local key = KEYS[1] .. 'x' redis.call('get', key)",
            "local key = KEYS[1]\n:upper() redis.call('get', key)",
            "local key = KEYS[1] or 'k' redis.call('get', key)",
            "local x, key = KEYS[1], 'k' redis.call('get', key)",
            "local key = KEYS[1] for _, key in ipairs(ARGV) do redis.call('get', key) end",
            "local key = KEYS[1] local function f(x, key) redis.call('get', key) end f(1, 'k')",
            "for key in ipairs(KEYS) do redis.call('get', key) end",
            "local s = '\\'' redis.call('get', 'k') --'",
            "--[[ ]] redis.call('get', 'k')",
            "-- comment\rredis.call('get', 'k')",
        ] {
            assert!(!proves(text.as_bytes()), "{text}");
        }
    }
}
