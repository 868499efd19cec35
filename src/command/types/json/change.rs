//! The commands that change or remove values within a document.

use super::request::{NO_KEY, Write, last_path, no_match_of, reply_number};
use crate::command::options::{int, key};
use crate::command::row::Context;
use crate::extensions::json::{
    self, Json, JsonType, Match, Number, Operation, Path, Plan, outermost, parse,
};
use crate::resp::{Args, Error, Proto, Reply};
use crate::store::Classes;
use smallvec::SmallVec;

/// What a command has made of the matches of its path.
struct Results<T> {
    /// `None` for a match of another type than `wanted`.
    all: SmallVec<Option<T>, 1>,
    wanted: JsonType,
    is_legacy: bool,
}

impl<T> Results<T> {
    /// Replies with all results, or for a legacy path with the last one.
    fn reply(self, reply: &mut Reply<'_>, write: impl Fn(&mut Reply<'_>, T)) -> Result<(), Error> {
        if self.is_legacy {
            let last = self.all.into_iter().flatten().next_back();
            return last.map(|result| write(reply, result)).ok_or_else(|| no_match_of(self.wanted));
        }
        reply.array(self.all.len());
        for result in self.all {
            match result {
                Some(result) => write(reply, result),
                None => reply.null(),
            }
        }
        Ok(())
    }
}

fn reply_len(reply: &mut Reply<'_>, len: usize) {
    reply.int(len as i64);
}

/// Changes each match of a path that has the wanted type.
fn change_each<T>(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    write: Write,
    path: &[u8],
    wanted: JsonType,
    change: impl FnMut(&mut Plan, &Match<'_>) -> Result<T, json::Error>,
) -> Result<Results<T>, Error> {
    let path = Path::parse(path)?;
    let all = write.run(cx, args, |plan, root| {
        let matches = path.select(root, &mut plan.work)?;
        let fits = |found: &&Match<'_>| found.value.json_type() == wanted;
        let fitting: SmallVec<_, 2> = matches.iter().filter(fits).collect();
        let mut results = plan.change_each(root, &fitting, change)?.into_iter();
        Ok(matches.iter().map(|found| fits(&found).then(|| results.next())?).collect())
    })?;
    Ok(Results { all: all.ok_or(NO_KEY)?, wanted, is_legacy: path.is_legacy })
}

pub(crate) fn del(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (path, mut removes_key) = (last_path(args, 2)?, false);
    let count = Write::altering("json.del").run(cx, args, |plan, root| {
        let matches = outermost(path.select(root, &mut plan.work)?);
        // As in Redis, the key goes with the last child of its root.
        let children = matches.iter().filter(|found| found.depth() == 1).count();
        removes_key = path.is_root() || children > 0 && children == root.len();
        if !removes_key {
            matches.iter().for_each(|found| plan.remove(found));
        }
        Ok(matches.len())
    })?;
    if removes_key {
        cx.keyspace.remove(key(args));
        cx.keyspace.notify(Classes::MODULE, "json.del", key(args));
    }
    reply_len(reply, count.unwrap_or(0));
    Ok(())
}

pub(crate) fn clear(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let path = last_path(args, 2)?;
    let count = Write::altering("json.clear").run(cx, args, |plan, root| {
        let mut count = 0;
        for found in outermost(path.select(root, &mut plan.work)?) {
            let cleared = match found.value.json_type() {
                _ if found.value.is_empty_container() => continue,
                JsonType::Array => "[]",
                JsonType::Object => "{}",
                _ if found.value.number().is_some_and(|number| number.to_f64() != 0.0) => "0",
                _ => continue,
            };
            plan.replace(&found, cleared.into())?;
            count += 1;
        }
        Ok(count)
    })?;
    reply_len(reply, count.ok_or(NO_KEY)?);
    Ok(())
}

pub(crate) fn toggle(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let write = Write::altering("json.toggle");
    let results = change_each(cx, args, write, args.at(2), JsonType::Boolean, |plan, old| {
        let new = !old.value.is_true();
        plan.replace(old, new.to_string().into()).map(|()| new)
    })?;
    match results.is_legacy {
        true => results.reply(reply, |reply, new| reply.bulk(new.to_string().as_bytes())),
        false => results.reply(reply, |reply, new| reply.int(new.into())),
    }
}

fn calculate(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    operation: Operation,
    event: &'static str,
) -> Result<(), Error> {
    let operand = Json::Text(&parse(args.at(3))?)
        .number()
        .ok_or(Error::new("ERR the value must be a JSON number"))?;
    let results = change_each(
        cx,
        args,
        Write::altering(event),
        args.at(2),
        JsonType::Number,
        |plan, old| {
            let new =
                old.value.number().ok_or(json::Error::Overflow)?.calculate(operation, operand)?;
            plan.replace(old, new.text()).map(|()| new)
        },
    )?;
    if reply.proto == Proto::Resp3 {
        return Results { is_legacy: false, ..results }.reply(reply, reply_number);
    }
    if results.is_legacy {
        return results.reply(reply, |reply, new| reply.bulk(&new.text()));
    }
    let texts = results.all.into_iter().map(|new| new.map_or_else(|| "null".into(), Number::text));
    reply.bulk(&[b"[", &Vec::from_iter(texts).join(&b',')[..], b"]"].concat());
    Ok(())
}

pub(crate) fn numincrby(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    calculate(cx, args, reply, Operation::Add, "json.numincrby")
}

pub(crate) fn nummultby(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    calculate(cx, args, reply, Operation::Multiply, "json.nummultby")
}

pub(crate) fn numpowby(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    calculate(cx, args, reply, Operation::Power, "json.numpowby")
}

pub(crate) fn strappend(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (path, suffix) = match args.len() {
        3 => (&b"."[..], parse(args.at(2))?),
        4 => (args.at(2), parse(args.at(3))?),
        _ => return Err(Error::arity("json.strappend")),
    };
    let suffix = suffix
        .strip_prefix(b"\"")
        .ok_or(Error::new("ERR the value must be a JSON string, in double quotes"))?;
    let results = change_each(
        cx,
        args,
        Write::adding("json.strappend"),
        path,
        JsonType::String,
        |plan, old| {
            let new = [&old.value.text()[..old.value.text_len() - 1], suffix].concat();
            let len = json::unescape(&new).len();
            plan.replace(old, new).map(|()| len)
        },
    )?;
    results.reply(reply, reply_len)
}

/// Inserts the values of a request before an index, which precedes them among the arguments, or else at the end.
fn insert(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    index: Option<i64>,
    event: &'static str,
) -> Result<Results<usize>, Error> {
    let values =
        args.from(3 + usize::from(index.is_some())).map(parse).collect::<Result<Vec<_>, _>>()?;
    change_each(cx, args, Write::adding(event), args.at(2), JsonType::Array, |plan, array| {
        let len = array.value.len();
        let position = match index {
            Some(index) if index.unsigned_abs() > len as u64 => {
                return Err(json::Error::OutOfRange);
            }
            Some(index) => array.value.position(index),
            None => len,
        };
        values.iter().try_for_each(|value| plan.insert_element(array, position, value))?;
        Ok(len + values.len())
    })
}

pub(crate) fn arrappend(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    insert(cx, args, None, "json.arrappend")?.reply(reply, reply_len)
}

pub(crate) fn arrinsert(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    insert(cx, args, Some(int(args.at(3))?), "json.arrinsert")?.reply(reply, reply_len)
}

pub(crate) fn arrpop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if args.len() > 4 {
        return Err(Error::SYNTAX);
    }
    let (path, index) = (args.get(2).unwrap_or(b"."), args.get(3).map_or(Ok(-1), int)?);
    let results = change_each(
        cx,
        args,
        Write::altering("json.arrpop"),
        path,
        JsonType::Array,
        |plan, array| {
            Ok(array.value.child(array.value.nearest(index)).map(|element| {
                plan.remove_elements(array, element.position..element.position + 1);
                element.value.text().into_owned()
            }))
        },
    )?;
    results.reply(reply, |reply, popped| match popped {
        Some(text) => reply.bulk(&text),
        None => reply.null(),
    })
}

pub(crate) fn arrtrim(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (start, stop, write) =
        (int(args.at(3))?, int(args.at(4))?, Write::altering("json.arrtrim"));
    let results = change_each(cx, args, write, args.at(2), JsonType::Array, |plan, array| {
        let len = array.value.len();
        let end = len.min(array.value.nearest(stop) + 1);
        let start = end.min(array.value.position(start));
        plan.remove_elements(array, 0..start);
        plan.remove_elements(array, end..len);
        Ok(end - start)
    })?;
    results.reply(reply, reply_len)
}
