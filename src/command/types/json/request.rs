//! What the commands for documents share: their paths, their errors, and the two phases of a write.

use crate::command::options::key;
use crate::command::row::Context;
use crate::command::types::extensions::make_room;
use crate::extensions::json::{self, Document, Json, JsonType, Number, Path, Plan, Work};
use crate::resp::{Args, Error, Proto, Reply};
use crate::store::{Classes, Effect};

/// Clients look for these texts.
pub(super) const NO_KEY: Error =
    Error::new("ERR could not perform this operation on a key that doesn't exist");
pub(super) const NO_PATH: Error = Error::new("ERR Path does not exist");

impl From<json::Error> for Error {
    fn from(error: json::Error) -> Self {
        Error::from(format!("ERR {error}"))
    }
}

pub(super) fn no_match_of(wanted: JsonType) -> Error {
    Error::from(format!("ERR Path does not exist or is no {}", wanted.name()))
}

/// Parses a path that is the last argument, and optional.
pub(super) fn last_path(args: Args<'_>, at: usize) -> Result<Path, Error> {
    match args.get(at) {
        None => Ok(Path::DEFAULT),
        Some(path) if args.len() == at + 1 => Ok(Path::parse(path)?),
        Some(_) => Err(Error::SYNTAX),
    }
}

/// Returns the work that a request may do in a document.
pub(super) fn allowance(root: Json<'_>, args: Args<'_>) -> Work {
    Work::for_bytes(root.text_len() + args.payload_len())
}

/// Begins the plan of a write. The command of a journal has no limit: it must succeed as it did at the sender.
pub(super) fn new_plan(cx: &Context<'_, '_>, args: Args<'_>) -> Plan {
    Plan::new(if cx.session.is_import() {
        Work::unlimited()
    } else {
        Work::for_bytes(args.payload_len())
    })
}

pub(super) fn reply_number(reply: &mut Reply<'_>, number: Number) {
    match (number.to_i64(), number, reply.proto) {
        (Some(integer), ..) => reply.int(integer),
        (_, Number::Double(double), _) => reply.double(double),
        // RESP has no unsigned integers. Redis sends a double too, but rounds its digits.
        (.., Proto::Resp2) => reply.bulk(&number.text()),
        (.., Proto::Resp3) => reply.out.extend(&[b",", &number.text()[..], b"\r\n"].concat()),
    }
}

/// A command that changes a part of a document.
#[derive(Clone, Copy)]
pub(super) struct Write {
    event: &'static str,
    /// Only such a command may be refused for lack of memory. A transaction makes no room for the others.
    adds: bool,
}

impl Write {
    pub(super) fn adding(event: &'static str) -> Self {
        Write { event, adds: true }
    }

    pub(super) fn altering(event: &'static str) -> Self {
        Write { event, adds: false }
    }

    /// Has `make_plan` plan the change, and applies it. Returns the result, or `None` if the key does not exist.
    pub(super) fn run<T>(
        self,
        cx: &mut Context<'_, '_>,
        args: Args<'_>,
        make_plan: impl FnOnce(&mut Plan, Json<'_>) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        let mut plan = new_plan(cx, args);
        let Some(root) = cx.keyspace.find_extension(key(args), Json::of)? else { return Ok(None) };
        plan.work.allow_for(root.text_len());
        let result = make_plan(&mut plan, root)?;
        if plan.is_empty() {
            return Ok(Some(result));
        }
        let growth = plan.growth(root)?;
        if self.adds && growth > args.payload_len() {
            make_room(cx, key(args), growth)?;
        }
        let applied = cx.keyspace.update_extension(key(args), |document: &mut Document| {
            plan.apply(document);
            (result, Effect::Value)
        })?;
        Ok(applied.inspect(|_| cx.keyspace.notify(Classes::MODULE, self.event, key(args))))
    }
}
