//! The commands that can create a document: JSON.SET, JSON.MERGE and JSON.MSET.

use super::request::{Write, new_plan};
use crate::command::options::{key, upper};
use crate::command::row::Context;
use crate::command::types::extensions::{make_room, put};
use crate::extensions::Extension;
use crate::extensions::json::{
    BYTES_MAX, Condition, Document, Json, Path, Plan, Precision, TYPE, Work, parse, parse_rounding,
};
use crate::resp::{Args, Error, Reply};
use crate::state::Server;
use crate::store::{Access, Classes, Effect, Keyspace, Leaves, ValueType};
use std::collections::BTreeMap;

/// Clients look for this text.
const NOT_AT_ROOT: Error = Error::new("ERR new objects must be created at the root");

/// Returns when a document expires, or 0 for never, if the key exists. Decompresses nothing.
fn deadline(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<Option<u64>, Error> {
    match keyspace.outline(key, Access::Measure) {
        Some(it) if it.value.kind() != ValueType::Extension(TYPE.number) => Err(Error::WRONG_TYPE),
        found => Ok(found.map(|it| it.expires_at.unwrap_or(0))),
    }
}

/// Creates or replaces a whole document, which keeps its TTL. Returns whether the condition has allowed that.
fn set_root(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    text: &[u8],
    condition: Condition,
    event: &str,
) -> Result<bool, Error> {
    let document = Document::new(text);
    if document.heap_bytes() > args.payload_len() {
        cx.keyspace.make_room_for(key(args), Leaves::Changed, document.heap_bytes())?;
    }
    let expires_at = match (deadline(cx.keyspace, key(args))?, condition) {
        (Some(_), Condition::IfAbsent) | (None, Condition::IfPresent) => return Ok(false),
        (expires_at, _) => expires_at.unwrap_or(0),
    };
    put(cx, key(args), document, expires_at)?;
    cx.keyspace.notify(Classes::MODULE, event, key(args));
    Ok(true)
}

fn reply_whether(is_done: bool, reply: &mut Reply<'_>) {
    if is_done { reply.ok() } else { reply.null() }
}

pub(crate) fn set(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (mut condition, mut precision, mut options) = (Condition::Always, None, args.from(4));
    while let Some(option) = options.next() {
        match &upper(option)[..] {
            b"NX" if condition == Condition::Always => condition = Condition::IfAbsent,
            b"XX" if condition == Condition::Always => condition = Condition::IfPresent,
            b"FORMAT" if matches!(options.next(), Some(b"JSON" | b"STRING")) => {}
            b"FPHA" => {
                precision = Some(match &upper(options.next().unwrap_or_default())[..] {
                    b"BF16" => Precision::Bfloat16,
                    b"FP16" => Precision::Half,
                    b"FP32" => Precision::Single,
                    b"FP64" => Precision::Double,
                    _ => return Err(Error::new("ERR FPHA takes BF16, FP16, FP32 or FP64")),
                })
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    let (path, value) = (Path::parse(args.at(2))?, parse_rounding(args.at(3), precision)?);
    let is_set = if path.is_root() {
        set_root(cx, args, &value, condition, "json.set")?
    } else {
        let is_set = Write::adding("json.set").run(cx, args, |plan, root| {
            plan.set(root, &path, &value, condition)?;
            Ok(!plan.is_empty())
        })?;
        is_set.or((condition == Condition::IfPresent).then_some(false)).ok_or(NOT_AT_ROOT)?
    };
    reply_whether(is_set, reply);
    Ok(())
}

pub(crate) fn merge(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if args.len() > 4 {
        return Err(Error::SYNTAX);
    }
    let (path, patch) = (Path::parse(args.at(2))?, parse(args.at(3))?);
    let is_merged = match Write::adding("json.merge")
        .run(cx, args, |plan, root| Ok(plan.merge(root, &path, &patch)?))?
    {
        Some(is_merged) => is_merged,
        None if path.is_root() => set_root(cx, args, &patch, Condition::Always, "json.merge")?,
        None => return Err(NOT_AT_ROOT),
    };
    reply_whether(is_merged, reply);
    Ok(())
}

/// Returns how many matches a path has beyond the first. The key and the path are the first arguments after the name.
fn further_matches(keyspace: &mut Keyspace<'_>, args: Args<'_>, work: &mut Work) -> Option<usize> {
    work.spend(0).ok()?;
    let path = Path::parse(args.at(2)).ok().filter(|path| !path.is_singular())?;
    work.spend(path.cost()).ok()?;
    let root = keyspace.find_extension(key(args), Json::of).ok()??;
    work.allow_for(root.text_len());
    path.select(root, work).ok()?.len().checked_sub(1)
}

/// Estimates the growth of any command whose key and path are followed by values, which it writes at each match.
pub(crate) fn growth(_: &Server, keyspace: &mut Keyspace<'_>, args: Args<'_>) -> usize {
    let copies = further_matches(keyspace, args, &mut Work::for_bytes(args.payload_len()));
    BYTES_MAX.min(copies.unwrap_or(0) * args.inner(3).payload_len())
}

pub(crate) fn mset_growth(_: &Server, keyspace: &mut Keyspace<'_>, args: Args<'_>) -> usize {
    let work = &mut Work::for_bytes(args.payload_len());
    let each = (0..args.len() - 3).step_by(3).map(|before| args.inner(before));
    each.filter_map(|it| Some(BYTES_MAX.min(further_matches(keyspace, it, work)? * it.at(3).len())))
        .sum()
}

/// What JSON.MSET makes of one key.
struct Draft<'a> {
    document: Document,
    /// The document does not depend on the stored one.
    is_new: bool,
    /// The keys, paths and values that have changed it.
    changes: Vec<&'a [u8]>,
}

/// The results of a JSON.MSET, before any of them is stored.
struct Drafts<'a> {
    by_key: BTreeMap<&'a [u8], Draft<'a>>,
    growth: usize,
    plan: Plan,
}

impl<'a> Drafts<'a> {
    fn of(cx: &mut Context<'_, '_>, args: Args<'a>) -> Result<Self, Error> {
        if args.len() % 3 != 1 {
            return Err(Error::arity("json.mset"));
        }
        let mut drafts = Drafts { by_key: BTreeMap::new(), growth: 0, plan: new_plan(cx, args) };
        for at in (1..args.len()).step_by(3) {
            drafts.add(cx, args, at)?;
            if cx.keyspace.store().is_some_and(|store| !store.budget.could_hold(drafts.growth)) {
                return Err(Error::OOM);
            }
        }
        Ok(drafts)
    }

    /// Applies the key, path and value that begin at a position.
    fn add(&mut self, cx: &mut Context<'_, '_>, args: Args<'a>, at: usize) -> Result<(), Error> {
        let (key, path, value) =
            (args.at(at), Path::parse(args.at(at + 1))?, parse(args.at(at + 2))?);
        let mut draft = match self.by_key.remove(key) {
            Some(draft) => draft,
            None if path.is_root() => {
                deadline(cx.keyspace, key)?;
                Draft { document: Document::new(b"null"), is_new: true, changes: Vec::new() }
            }
            None => {
                let stored = cx.keyspace.find_extension(key, Json::of)?.ok_or(NOT_AT_ROOT)?;
                Draft { document: stored.to_document(), is_new: false, changes: Vec::new() }
            }
        };
        let root = draft.document.root();
        let plan = &mut self.plan;
        plan.work.allow_for(root.text_len());
        plan.work.spend(path.cost())?;
        plan.set(root, &path, &value, Condition::Always)?;
        if !plan.is_empty() {
            self.growth += plan.growth(root)?;
            plan.apply(&mut draft.document);
            draft.changes.extend(args.from(at).take(3));
        }
        self.by_key.insert(key, draft);
        Ok(())
    }
}

pub(crate) fn mset(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let drafts = Drafts::of(cx, args)?;
    if drafts.growth > args.payload_len() {
        make_room(cx, key(args), drafts.growth)?;
        if drafts.by_key.iter().any(|(key, draft)| !draft.is_new && !cx.keyspace.contains(key)) {
            return Err(NOT_AT_ROOT);
        }
    }
    for (key, Draft { document, is_new, changes }) in drafts.by_key {
        if is_new {
            let expires_at = deadline(cx.keyspace, key)?;
            put(cx, key, document, expires_at.unwrap_or(0))?;
        } else if !changes.is_empty() {
            cx.keyspace
                .update_extension(key, |old| (std::mem::replace(old, document), Effect::Value))?;
            cx.keyspace.explain(key, &[&[&b"JSON.MSET"[..]], &changes[..]].concat());
        }
        changes.chunks(3).for_each(|_| cx.keyspace.notify(Classes::MODULE, "json.mset", key));
    }
    reply.ok();
    Ok(())
}

/// `LARDER CHECK-JSON`: replies as JSON.MSET would, and changes nothing.
pub(crate) fn check_mset(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    Drafts::of(cx, args.inner(1)).map(|_| reply.ok())
}
