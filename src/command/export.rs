//! The requests for an RDB file, which `server/export.rs` sends, and the refusal of replicas.

use super::row::Context;
use crate::config::Setting;
use crate::dump::rdb_writer::FieldTtls;
use crate::resp::{Args, Error, Reply};
use crate::state::{Server, Session};
use serde::{Deserialize, Serialize};

const FIELD_TTLS: Setting = Setting::named("export-field-ttls");

const NO_REPLICAS: Error = Error::new(
    "ERR Larder sends no changes, so a replica of it would go stale; for a copy, use `larder export` or `redis-cli --rdb`",
);
const NEEDS_MARK: Error = Error::new(
    "ERR the length of the file is not known in advance: send REPLCONF capa eof before SYNC",
);

/// The bits of [`Session::sync_options`].
const READS_MARK: u8 = 1;
const RDB_ONLY: u8 = 2;
const FUNCTIONS_ONLY: u8 = 4;

/// How an export is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    /// SYNC: between two marks.
    Marks,
    /// `LARDER EXPORT`: as a series of replies.
    Replies,
    /// To a coordinator, which makes the file.
    Feed,
}

/// A request for an export.
#[derive(Clone, Copy)]
pub(crate) struct Export {
    pub(crate) framing: Framing,
    pub(crate) field_ttls: FieldTtls,
    /// Otherwise it has only functions.
    pub(crate) has_keys: bool,
}

/// The last reply to `LARDER EXPORT`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Exported {
    pub(crate) keys: u64,
    pub(crate) keys_with_ttl: u64,
    pub(crate) fields_with_ttl: u64,
    pub(crate) databases: u64,
    pub(crate) libraries: u64,
    pub(crate) field_ttls: String,
    /// The number of slots of a node that has only a part of its cluster's keys.
    pub(crate) only_slots: Option<usize>,
}

impl Export {
    /// Parses SYNC or `LARDER EXPORT`.
    pub(crate) fn parse(server: &Server, session: &Session, args: Args<'_>) -> Result<Self, Error> {
        let has = |option| session.sync_options & option != 0;
        let framing = match args.len() {
            1 if !has(RDB_ONLY) => return Err(NO_REPLICAS),
            1 if !has(READS_MARK) => return Err(NEEDS_MARK),
            1 => Framing::Marks,
            2 | 3 => Framing::Replies,
            4 if args.is(3, "FEED") && server.store.is_some() => Framing::Feed,
            _ => return Err(Error::SYNTAX),
        };
        let field_ttls = match args.get(2) {
            Some(name) => FieldTtls::named(name).ok_or(Error::SYNTAX)?,
            None => FieldTtls::ALL[server.config.number_of(FIELD_TTLS) as usize],
        };
        Ok(Export {
            framing,
            field_ttls,
            has_keys: framing != Framing::Marks || !has(FUNCTIONS_ONLY),
        })
    }
}

/// PSYNC. Requests for an export do not reach their handler.
pub(super) fn refuse(_: &mut Context<'_, '_>, _: Args<'_>, _: &mut Reply<'_>) -> Result<(), Error> {
    Err(NO_REPLICAS)
}

pub(super) fn replconf(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if args.len().is_multiple_of(2) {
        return Err(Error::SYNTAX);
    }
    let mut options = cx.session.sync_options;
    for at in (1..args.len()).step_by(2) {
        let (name, value) = (args.at(at), args.at(at + 1));
        let unknown = |what: &[u8], word: &[u8]| {
            let word = &word[..word.len().min(128)];
            Err(Error::from_parts(&[b"ERR Unrecognized ", what, b" option: ", word]))
        };
        match &name.to_ascii_lowercase()[..] {
            b"capa" if args.is(at + 1, "eof") => options |= READS_MARK,
            b"rdb-only" if value == b"1" => options |= RDB_ONLY,
            b"rdb-only" if value == b"0" => options &= !RDB_ONLY,
            b"rdb-filter-only" if args.is(at + 1, "functions") => options |= FUNCTIONS_ONLY,
            known @ (b"rdb-only" | b"rdb-filter-only") => return unknown(known, value),
            // A replica goes on to PSYNC, whose refusal it logs.
            b"capa" | b"listening-port" | b"ip-address" | b"version" => {}
            _ => return unknown(b"REPLCONF", name),
        }
    }
    cx.session.sync_options = options;
    reply.ok();
    Ok(())
}
