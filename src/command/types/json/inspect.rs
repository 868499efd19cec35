//! The commands that describe values of documents: their types, lengths, names, positions and sizes.

use super::request::{NO_KEY, NO_PATH, allowance, last_path, no_match_of};
use crate::command::options::{int, key};
use crate::command::row::Context;
use crate::extensions::json::{Document, Json, JsonType, Number, Path, Work, parse, unescape};
use crate::resp::{Args, Error, Proto, Reply};

/// A question about each match of a path.
struct Question<'a> {
    args: Args<'a>,
    path: Path,
    /// The type to which it applies, unless it applies to all.
    wanted: Option<JsonType>,
    /// A legacy path without a match gets an error instead of null.
    needs_match: bool,
}

impl<'a> Question<'a> {
    fn about(args: Args<'a>, wanted: JsonType) -> Result<Self, Error> {
        let needs_match = wanted != JsonType::Object;
        Ok(Question { args, path: last_path(args, 2)?, wanted: Some(wanted), needs_match })
    }

    /// Has `answer` reply for each match in the document, if there is one.
    fn ask(
        &self,
        root: Option<Json<'_>>,
        reply: &mut Reply<'_>,
        mut answer: impl FnMut(Json<'_>, &mut Work, &mut Reply<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let Some(root) = root else {
            return self.path.is_legacy.then(|| reply.null()).ok_or(NO_KEY);
        };
        let (mut work, start) = (allowance(root, self.args), reply.out.len());
        let mut matches = self.path.select(root, &mut work)?;
        match (self.path.is_legacy, matches.len()) {
            (false, len) => reply.array(len),
            (true, 0) if self.needs_match => return Err(NO_PATH),
            (true, 0) => reply.null(),
            (true, _) => matches.truncate(1),
        }
        for found in matches {
            match self.wanted.filter(|&wanted| wanted != found.value.json_type()) {
                Some(wanted) if self.path.is_legacy => return Err(no_match_of(wanted)),
                Some(_) => reply.null(),
                None => answer(found.value, &mut work, reply)
                    .inspect_err(|_| reply.out.truncate(start))?,
            }
        }
        Ok(())
    }
}

fn length(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    of: JsonType,
) -> Result<(), Error> {
    Question::about(args, of)?.ask(
        cx.keyspace.read_extension(key(args), Json::of)?,
        reply,
        |value, _, reply| {
            reply.int(value.string().map_or_else(|| value.len(), |string| string.len()) as i64);
            Ok(())
        },
    )
}

pub(crate) fn strlen(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    length(cx, args, reply, JsonType::String)
}

pub(crate) fn arrlen(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    length(cx, args, reply, JsonType::Array)
}

pub(crate) fn objlen(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    length(cx, args, reply, JsonType::Object)
}

pub(crate) fn objkeys(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let question = Question::about(args, JsonType::Object)?;
    question.ask(cx.keyspace.read_extension(key(args), Json::of)?, reply, |object, work, reply| {
        work.spend(object.text_len())?;
        reply.array(object.len());
        object.children().for_each(|member| reply.bulk(&unescape(member.name)));
        Ok(())
    })
}

pub(crate) fn type_of(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let question = Question { args, path: last_path(args, 2)?, wanted: None, needs_match: false };
    let (root, start) = (cx.keyspace.read_extension(key(args), Json::of)?, reply.out.len());
    if reply.proto == Proto::Resp3 {
        reply.array(1);
    }
    if root.is_none() {
        reply.null();
        return Ok(());
    }
    let answered = question.ask(root, reply, |value, _, reply| {
        let is_integer = matches!(value.number(), Some(Number::Integer(_)));
        reply.bulk(if is_integer { "integer" } else { value.json_type().name() }.as_bytes());
        Ok(())
    });
    answered.inspect_err(|_| reply.out.truncate(start))
}

pub(crate) fn arrindex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if args.len() > 6 {
        return Err(Error::arity("json.arrindex"));
    }
    let (start, end) = (args.get(4).map_or(Ok(0), int)?, args.get(5).map_or(Ok(0), int)?);
    let (path, sought) = (Path::parse(args.at(2))?, Document::new(&parse(args.at(3))?));
    let question = Question { args, path, wanted: Some(JsonType::Array), needs_match: true };
    let root = cx.keyspace.read_extension(key(args), Json::of)?.ok_or(NO_PATH)?;
    question.ask(Some(root), reply, |array, work, reply| {
        let (start, end) =
            (array.nearest(start), if end == 0 { usize::MAX } else { array.position(end) });
        for element in array.children_from(start).take(end.saturating_sub(start)) {
            if element.value.equals(sought.root(), Number::eq, work)? {
                reply.int(element.position as i64);
                return Ok(());
            }
        }
        reply.int(-1);
        Ok(())
    })
}

/// JSON.DEBUG MEMORY.
pub(crate) fn memory(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let question = Question { args, path: last_path(args, 3)?, wanted: None, needs_match: true };
    match cx.keyspace.read_extension(args.at(2), Json::of)? {
        None if question.path.is_legacy => reply.int(0),
        None => reply.array(0),
        root => question.ask(root, reply, |value, _, reply| {
            reply.int(value.text_len() as i64);
            Ok(())
        })?,
    }
    Ok(())
}
