//! The requests for an RDB file, which `server/export.rs` sends, and the refusal of replicas.

use super::row::Context;
use crate::config::Setting;
use crate::dump::StreamFormat;
use crate::dump::rdb_writer::{Dialect, FieldTtls};
use crate::resp::{Args, Error, Reply};
use crate::state::{Server, Session};
use serde::{Deserialize, Serialize};

const NO_REPLICAS: Error = Error::new(
    "ERR Larder sends no changes, so a replica of it would go stale; for a copy, use `larder export` or `redis-cli --rdb`",
);
const NEEDS_MARK: Error = Error::new(
    "ERR the length of the file is not known in advance: send REPLCONF capa eof before SYNC",
);

const NO_MOMENT: Error = Error::new(
    "ERR the coordinator runs an earlier release, whose export would not be of one moment: upgrade all servers first",
);

const HAS_USERS: Error =
    Error::new("NOPERM a backup has all users, so it also needs the permission for ACL LIST");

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
    pub(crate) dialect: Dialect,
    /// Otherwise it has only functions.
    pub(crate) has_keys: bool,
    /// It is for `larder backup`, and no RDB file.
    pub(crate) is_backup: bool,
}

/// The last reply to `LARDER EXPORT`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Exported {
    pub(crate) keys: u64,
    pub(crate) keys_with_ttl: u64,
    pub(crate) keys_of_modules: u64,
    pub(crate) fields_with_ttl: u64,
    pub(crate) databases: u64,
    pub(crate) libraries: u64,
    /// The FT.CREATE command of each search index, as a line for redis-cli.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) indexes: Vec<String>,
    pub(crate) field_ttls: String,
    pub(crate) stream_format: String,
    /// The number of slots of a node that has only a part of its cluster's keys.
    pub(crate) only_slots: Option<usize>,
    /// Of a backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) users: Option<usize>,
}

pub(super) fn stream_format(server: &Server) -> StreamFormat {
    server.config.choice_of(Setting::ExportStreamFormat)
}

impl Export {
    /// Parses SYNC or `LARDER EXPORT`.
    pub(crate) fn parse(server: &Server, session: &Session, args: Args<'_>) -> Result<Self, Error> {
        let has = |option| session.sync_options & option != 0;
        let mut framing = match args.len() {
            1 if !has(RDB_ONLY) => return Err(NO_REPLICAS),
            1 if !has(READS_MARK) => return Err(NEEDS_MARK),
            1 => Framing::Marks,
            _ => Framing::Replies,
        };
        let field_ttls = server.config.choice_of(Setting::ExportFieldTtls);
        let mut dialect = Dialect { field_ttls, streams: stream_format(server) };
        let mut words = args.from(args.len().min(2));
        let (mut is_backup, mut has_moment) = (false, false);
        while let Some(word) = words.next() {
            if word.eq_ignore_ascii_case(b"BACKUP") {
                is_backup = session.user.may_run_named("acl|list");
                is_backup.then_some(()).ok_or(HAS_USERS)?;
            } else if word.eq_ignore_ascii_case(b"STREAMS") {
                dialect.streams =
                    words.next().and_then(StreamFormat::named).ok_or(Error::SYNTAX)?;
            } else if word.eq_ignore_ascii_case(b"FEED") && server.store.is_some() {
                // A coordinator names the format of streams only if it has one.
                (framing, dialect.streams) = (Framing::Feed, StreamFormat::Refuse);
            } else if word.eq_ignore_ascii_case(b"MOMENT") && framing == Framing::Feed {
                has_moment = true;
            } else {
                dialect.field_ttls = FieldTtls::named(word).ok_or(Error::SYNTAX)?;
            }
        }
        if framing == Framing::Feed && !is_backup && !has_moment {
            return Err(NO_MOMENT);
        }
        Ok(Export {
            framing,
            dialect,
            is_backup,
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
            Err(Error::quoting(&[b"ERR Unrecognized ", what, b" option: ", word]))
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
