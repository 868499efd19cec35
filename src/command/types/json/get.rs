//! The commands that return values of documents: JSON.GET, JSON.MGET and JSON.RESP.

use super::request::{NO_PATH, allowance, last_path, reply_number};
use crate::command::options::{REPEATED_BYTES_MAX, REPLY_TOO_LARGE, key, upper};
use crate::command::row::Context;
use crate::extensions::json::{Json, JsonType, Layout, Matches, Path, Work, push_string, unescape};
use crate::resp::{Args, Error, Proto, Reply};
use smallvec::SmallVec;

/// Maximum number of paths in a JSON.GET.
const PATHS_MAX: usize = 4096;

/// The matches of a path as JSON: an array of all, or just the first.
struct Selection<'a> {
    matches: Matches<'a>,
    is_array: bool,
}

impl<'a> Selection<'a> {
    /// Returns `None` if a single match is wanted, and there is none.
    #[inline]
    fn of(
        root: Json<'a>,
        path: &Path,
        is_array: bool,
        work: &mut Work,
    ) -> Result<Option<Self>, Error> {
        let mut matches = path.select(root, work)?;
        if !is_array {
            matches.truncate(1);
        }
        let selection = Selection { matches, is_array };
        // A path may match a large value any number of times.
        work.spend(selection.text_len())?;
        Ok(Some(selection).filter(|it| is_array || !it.matches.is_empty()))
    }

    fn text_len(&self) -> usize {
        let punctuation = if self.is_array { self.matches.len().max(1) + 1 } else { 0 };
        punctuation + self.matches.iter().map(|found| found.value.text_len()).sum::<usize>()
    }

    fn read(&self, mut take: impl FnMut(&[u8])) {
        if self.is_array {
            take(b"[");
        }
        for (index, found) in self.matches.iter().enumerate() {
            if index > 0 {
                take(b",");
            }
            found.value.read(&mut take);
        }
        if self.is_array {
            take(b"]");
        }
    }

    fn reply(&self, reply: &mut Reply<'_>) {
        reply.header(b'$', self.text_len());
        self.read(|piece| reply.out.extend(piece));
        reply.out.extend(b"\r\n");
    }
}

/// How JSON is turned into the types of RESP.
#[derive(Clone, Copy, PartialEq)]
enum Expansion {
    /// JSON.RESP: arrays that begin with `[` or `{`.
    Bracketed,
    /// FORMAT EXPAND: the arrays and maps of RESP3.
    Deep,
    /// FORMAT EXPAND1: strings, arrays and objects stay JSON.
    Shallow,
}

impl Expansion {
    fn reply(self, value: Json<'_>, reply: &mut Reply<'_>) {
        let (is_bracketed, is_object) =
            (self == Expansion::Bracketed, value.json_type() == JsonType::Object);
        match value.json_type() {
            JsonType::Null => return reply.null(),
            JsonType::Boolean if is_bracketed => return reply.simple(&value.is_true().to_string()),
            JsonType::Boolean => return reply.boolean(value.is_true()),
            JsonType::Number => {
                return value.number().into_iter().for_each(|it| reply_number(reply, it));
            }
            _ if self == Expansion::Shallow => return reply.bulk(&value.text()),
            JsonType::String => return reply.bulk(&value.string().unwrap_or_default()),
            _ if is_bracketed => {
                reply.array(1 + value.len() * if is_object { 2 } else { 1 });
                reply.simple(if is_object { "{" } else { "[" });
            }
            JsonType::Object => reply.map(value.len()),
            JsonType::Array => reply.array(value.len()),
        }
        for child in value.children() {
            if is_object {
                reply.bulk(&unescape(child.name));
            }
            self.reply(child.value, reply);
        }
    }

    fn reply_all(self, selection: &Selection<'_>, reply: &mut Reply<'_>) {
        if selection.is_array {
            reply.array(selection.matches.len());
        }
        selection.matches.iter().for_each(|found| self.reply(found.value, reply));
    }
}

/// The arguments of JSON.GET.
#[derive(Default)]
struct Request<'a> {
    paths: SmallVec<&'a [u8], 1>,
    layout: Layout<'a>,
    expansion: Option<Expansion>,
}

impl<'a> Request<'a> {
    fn parse(args: Args<'a>, proto: Proto) -> Result<Self, Error> {
        let (mut request, mut rest) = (Request::default(), args.from(2));
        while let Some(arg) = rest.next() {
            let mut value = || rest.next().ok_or(Error::SYNTAX);
            match &upper(arg)[..] {
                b"INDENT" => request.layout.indent = value()?,
                b"NEWLINE" => request.layout.newline = value()?,
                b"SPACE" => request.layout.space = value()?,
                b"NOESCAPE" => {}
                b"FORMAT" => {
                    request.expansion = match (value()?, proto) {
                        (b"STRING", Proto::Resp3) => None,
                        (b"EXPAND", Proto::Resp3) => Some(Expansion::Deep),
                        (b"EXPAND1", Proto::Resp3) => Some(Expansion::Shallow),
                        _ => {
                            return Err(Error::new(
                                "ERR FORMAT needs RESP3, and STRING, EXPAND or EXPAND1",
                            ));
                        }
                    }
                }
                _ => request.paths.push(arg),
            }
        }
        match request.paths.len() {
            0 => request.paths.push(b"."),
            1..=PATHS_MAX => {}
            _ => return Err(Error::from(format!("ERR JSON.GET takes at most {PATHS_MAX} paths"))),
        }
        Ok(request)
    }
}

pub(crate) fn get(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let Request { paths, layout, expansion } = Request::parse(args, reply.proto)?;
    let Some(root) = cx.keyspace.read_extension(key(args), Json::of)? else {
        reply.null();
        return Ok(());
    };
    let are_arrays = expansion.is_some() || !paths.iter().all(|path| Path::looks_legacy(path));
    let mut work = allowance(root, args);
    let mut select = |path| {
        let path = Path::parse(path)?;
        work.spend(path.cost())?;
        Selection::of(root, &path, are_arrays, &mut work)?.ok_or(NO_PATH)
    };
    let mut text = Vec::new();
    match (&paths[..], expansion) {
        (_, Some(expansion)) => {
            let all = paths.into_iter().map(select).collect::<Result<Vec<_>, _>>()?;
            reply.array(all.len());
            all.iter().for_each(|selection| expansion.reply_all(selection, reply));
            return Ok(());
        }
        ([path], _) if layout == Layout::default() => {
            return select(path).map(|it| it.reply(reply));
        }
        ([path], _) => select(path)?.read(|piece| text.extend_from_slice(piece)),
        _ => {
            let mut seen = std::collections::HashSet::new();
            for path in paths.into_iter().filter(|&path| seen.insert(path)) {
                text.push(if text.is_empty() { b'{' } else { b',' });
                push_string(&mut text, &String::from_utf8_lossy(path));
                text.push(b':');
                select(path)?.read(|piece| text.extend_from_slice(piece));
            }
            text.push(b'}');
        }
    }
    let text = layout.apply(text, REPEATED_BYTES_MAX).ok_or(REPLY_TOO_LARGE)?;
    reply.bulk_shared(&text.into());
    Ok(())
}

pub(crate) fn mget(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (path, start) = (Path::parse(args.at(args.len() - 1))?, reply.out.len());
    let mut work = Work::for_bytes(args.payload_len());
    reply.array(args.len() - 2);
    for key in args.from(1).take(args.len() - 2) {
        let root = cx.keyspace.read_extension(key, Json::of).ok().flatten();
        work.allow_for(root.map_or(0, Json::text_len));
        let select = |root| Selection::of(root, &path, !path.is_legacy, &mut work);
        match root.map_or(Ok(None), select).inspect_err(|_| reply.out.truncate(start))? {
            Some(selection) => selection.reply(reply),
            None => reply.null(),
        }
    }
    Ok(())
}

pub(crate) fn resp(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let path = last_path(args, 2)?;
    match cx.keyspace.read_extension(key(args), Json::of)? {
        Some(root) => {
            let selection =
                Selection::of(root, &path, !path.is_legacy, &mut allowance(root, args))?;
            Expansion::Bracketed.reply_all(&selection.ok_or(NO_PATH)?, reply);
        }
        None => reply.null(),
    }
    Ok(())
}
