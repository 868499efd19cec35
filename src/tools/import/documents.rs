//! Writes to JSON documents, which mean different things at different sources.
//!
//! | write | Redis 8 | Redis Stack | Valkey |
//! | --- | --- | --- | --- |
//! | JSON.DEL of the root's last child | deletes the key | leaves an empty root | leaves an empty root |
//! | JSON.SET of the root | keeps the TTL | keeps the TTL | removes the TTL |
//! | removing a member | moves the last member into the gap | the same | keeps the order |
//! | JSON.CLEAR of a string or boolean | does nothing | does nothing | sets `""` or `false` |
//! | a negative index out of range | is the first element | is the first element | matches nothing |
//! | a negative bound of JSON.ARRTRIM | counts from the end | counts from the end | does not |
//! | a fractional sum in an array | is rounded, from 8.4 on | is a double | is a double |
//!
//! Valkey also has other rules for paths with several matches. A running source is asked for the key unless the write
//! [is portable](is_portable). The write of an append-only file is [repeated](repeat) as its source would do it. Where
//! that is not certain, the key counts as one that Larder cannot hold.

use super::scratch::Scratch;
use crate::client::reply::Reply;
use crate::command::Found;
use crate::dump::rdb::Origin;
use crate::extensions::json::{self, Json, JsonType, Number, Path, Work, outermost};
use crate::resp::{Args, ArgsBuf, parse_int};
use anyhow::{Result, bail, ensure};

/// What a command does, as far as sources differ in that.
#[derive(Clone, Copy, PartialEq)]
enum Verb {
    Set,
    SetSeveral,
    Merge,
    Delete,
    Clear,
    Trim,
    Calculate,
    Other,
}

impl Verb {
    fn of(found: Found) -> Option<Self> {
        Some(match found.full_name.strip_prefix("json.")? {
            "set" => Verb::Set,
            "mset" => Verb::SetSeveral,
            "merge" => Verb::Merge,
            "del" | "forget" => Verb::Delete,
            "clear" => Verb::Clear,
            "arrtrim" => Verb::Trim,
            "numincrby" | "nummultby" | "numpowby" => Verb::Calculate,
            _ => Verb::Other,
        })
    }
}

/// Returns the path of a write with one key.
fn path_of(args: Args<'_>) -> &[u8] {
    args.get(2).filter(|_| args.len() > 3 || !args.is(0, "JSON.STRAPPEND")).unwrap_or(b".")
}

fn has(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|it| it == part)
}

/// Returns whether a path names the same one place at every source.
fn is_simple(text: &[u8]) -> bool {
    !text.contains(&b'\\')
        && !has(text, b"[-")
        && Path::parse(text).is_ok_and(|it| it.is_singular())
}

fn is_root(text: &[u8]) -> bool {
    matches!(text, b"$" | b".")
}

/// Returns the keys, paths and values of JSON.MSET, each as the arguments of a JSON.SET.
fn parts(args: Args<'_>) -> impl Iterator<Item = ArgsBuf> {
    let part =
        move |at| ArgsBuf::build(&[b"JSON.SET", args.at(at), args.at(at + 1), args.at(at + 2)]);
    (1..args.len().saturating_sub(2)).step_by(3).map(part)
}

/// Returns whether JSON.MSET changes a part of a document that it has changed before. Redis finds all paths first.
fn depends_on_itself(args: Args<'_>) -> bool {
    let mut keys = std::collections::HashSet::new();
    let mut starts = (1..args.len().saturating_sub(2)).step_by(3);
    starts.any(|at| !keys.insert(args.at(at)) && !is_root(args.at(at + 1)))
}

fn has_negative_bound(args: Args<'_>) -> bool {
    args.from(3).any(|bound| bound.starts_with(b"-"))
}

/// Returns whether a command certainly has the same effect in Larder, whatever its keys hold, apart from [`clears_ttl`].
pub(super) fn is_portable(origin: Origin, found: Found, args: Args<'_>) -> bool {
    let Some(verb) = Verb::of(found) else { return true };
    let path = path_of(args);
    match verb {
        Verb::SetSeveral => {
            origin != Origin::Valkey
                && !depends_on_itself(args)
                && args.from(2).step_by(3).all(is_simple)
        }
        _ if !is_simple(path) => false,
        Verb::Set => !args.from(4).any(|option| option.eq_ignore_ascii_case(b"FPHA")),
        Verb::Merge => !has(args.at(3), b"null"),
        Verb::Delete => is_root(path),
        Verb::Clear => false,
        Verb::Trim => !has_negative_bound(args),
        Verb::Calculate => {
            let is_small = parse_int(args.at(3)).is_some_and(|it| i32::try_from(it).is_ok());
            args.is(0, "JSON.NUMINCRBY") && is_small && !path.ends_with(b"]")
        }
        Verb::Other => true,
    }
}

/// Returns whether a command has also removed the TTL of its key at the source.
pub(super) fn clears_ttl(origin: Origin, found: Found, args: Args<'_>) -> bool {
    origin == Origin::Valkey && Verb::of(found) == Some(Verb::Set) && is_root(args.at(2))
}

/// Executes any write of an append-only file as its source has. An error says why that is not possible.
pub(super) fn repeat(
    scratch: &mut Scratch,
    origin: Origin,
    db: u64,
    found: Found,
    args: Args<'_>,
) -> Result<()> {
    let words = Vec::from_iter(args.from(0));
    match Verb::of(found) {
        None => scratch.call(db, &words).map(drop),
        Some(Verb::SetSeveral) => {
            ensure!(
                origin == Origin::Valkey || !depends_on_itself(args),
                "Redis finds the paths before the first change"
            );
            parts(args).try_for_each(|it| {
                Write { origin, db, args: it.args() }.run(scratch, Verb::Set).map(drop)
            })
        }
        Some(verb) => {
            let reply = Write { origin, db, args }.run(scratch, verb)?;
            // A source records only what has succeeded.
            ensure!(verb != Verb::Set || reply.text().is_some(), "its condition does not hold");
            Ok(())
        }
    }
}

/// A write with one key.
struct Write<'a> {
    origin: Origin,
    db: u64,
    args: Args<'a>,
}

impl Write<'_> {
    fn run(&self, scratch: &mut Scratch, verb: Verb) -> Result<Reply> {
        let (db, key, path) = (self.db, self.args.at(1), path_of(self.args));
        if verb == Verb::Set && is_root(path) {
            let has_ttl = matches!(scratch.call(db, &[b"PEXPIRETIME", key])?, Reply::Integer(0..));
            ensure!(
                !has_ttl || self.origin != Origin::Unknown,
                "Valkey removes the TTL, and Redis keeps it"
            );
            if self.origin == Origin::Valkey {
                scratch.call(db, &[b"PERSIST", key])?;
            }
        }
        let mut keyspace = scratch.store.lock_keys(db as u8, scratch.now, std::iter::once(key));
        let root = keyspace.find_extension(key, Json::of).ok().flatten();
        let document = root.map(|root| self.look(verb, root)).transpose()?.flatten();
        drop(keyspace);
        match document {
            Some(text) => scratch.call(db, &[b"JSON.SET", key, b"$", &text]),
            None => scratch.call(db, &Vec::from_iter(self.args.from(0))),
        }
    }

    /// Returns the text of the source's document after the write, if Larder's own command would give another one.
    fn look(&self, verb: Verb, root: Json<'_>) -> Result<Option<Vec<u8>>> {
        let (args, origin, text) = (self.args, self.origin, path_of(self.args));
        // The command itself reports an invalid path.
        let Ok(path) = Path::parse(text) else { return Ok(None) };
        ensure!(
            origin != Origin::Valkey || is_simple(text),
            "Valkey may read its path differently"
        );
        ensure!(!has(text, b"\\\\"), "Redis may read the backslashes in its path differently");
        if matches!(verb, Verb::Set | Verb::Other) {
            return Ok(None);
        }
        let matches =
            path.select(root, &mut Work::unlimited()).map_err(|it| anyhow::anyhow!("{it}"))?;
        let (count, may_be_valkey) = (matches.len(), !matches!(origin, Origin::Redis { .. }));
        match verb {
            Verb::Trim => {
                ensure!(
                    !may_be_valkey || !has_negative_bound(args),
                    "Valkey does not count from the end"
                );
            }
            Verb::Calculate => {
                let rounds = !matches!(origin, Origin::Valkey | Origin::Redis { version: ..804 });
                let is_whole = |number: Option<Number>| !matches!(number, Some(Number::Double(_)));
                let is_exact = |it: &json::Match<'_>| {
                    !it.is_element_of(root)
                        || is_whole(it.value.number()) && parse_int(args.at(3)).is_some()
                };
                ensure!(
                    !rounds || matches.iter().all(is_exact),
                    "Redis may round the numbers of an array"
                );
            }
            Verb::Merge if has(args.at(3), b"null") => {
                let Ok(patch) = json::parse(args.at(3)) else { return Ok(None) };
                return Ok(json::merged_as_in_redis(root, &outermost(matches), &patch)
                    .filter(|_| origin != Origin::Valkey));
            }
            Verb::Clear | Verb::Delete => {
                let matches = outermost(matches);
                ensure!(matches.len() == count, "its matches overlap");
                let is_text = |it: &json::Match<'_>| {
                    matches!(it.value.json_type(), JsonType::String | JsonType::Boolean)
                };
                if verb == Verb::Clear {
                    ensure!(
                        !may_be_valkey || !matches.iter().any(is_text),
                        "Valkey also clears strings and booleans"
                    );
                } else if !path.is_root() && count > 0 {
                    return self.deleted(root, &matches);
                }
            }
            _ => {}
        }
        Ok(None)
    }

    /// Does the same for JSON.DEL, given its matches.
    fn deleted(&self, root: Json<'_>, matches: &[json::Match<'_>]) -> Result<Option<Vec<u8>>> {
        if matches.iter().filter(|it| it.depth() == 1).count() < root.len() {
            let reorders =
                self.origin != Origin::Valkey && !matches.iter().all(|it| it.is_element_of(root));
            return Ok(reorders.then(|| json::deleted_as_in_redis(root, matches)));
        }
        match self.origin {
            Origin::Unknown => {
                bail!("Redis 8 deletes an empty document, and Redis Stack and Valkey keep it")
            }
            Origin::Redis { version: 800.. } => Ok(None),
            _ => Ok(Some(if root.json_type() == JsonType::Array { b"[]" } else { b"{}" }.into())),
        }
    }
}
