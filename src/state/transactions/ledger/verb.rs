//! `LARDER TXN id verb ...`: what a coordinator tells a node about a transaction, a blocked request that it delegates,
//! or the completion records of a link. Both ends use this definition.

use crate::cluster::Epoch;
use crate::collections::Kind;
use crate::config::Setting;
use crate::resp::{Args, Error, Proto, parse_int, put_bulk, put_header};
use crate::store::DATABASES_MAX;
use bytes::BytesMut;

/// The state of the coordinator's client, which goes with each command.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ClientMode {
    pub(crate) db: u8,
    pub(crate) proto: Proto,
    /// CLIENT NO-TOUCH is on.
    pub(crate) is_quiet: bool,
    /// The command is a read that has been executed and counted before.
    pub(crate) is_repeated: bool,
}

/// How slots are asked for.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Locking {
    /// `BEGIN`: the first ones, if they are free.
    Begin,
    /// `AWAIT`: the same, but the reply may be `+WAIT`. The id is pushed when the wait is over.
    Await,
    /// `LOCK`: further ones, if they are free.
    More,
    /// `SHARE`: as `AWAIT`, but shared locks for a numbered branch.
    Share,
}

/// When a node sends the reply to a command of a transaction.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Replying {
    /// `RUN`: at once, in an array.
    Now,
    /// `QUEUE`: within the reply to the commit.
    AtCommit,
    /// `APPLY`: never, since the coordinator has computed the reply from its copies.
    Never,
}

/// The fields of [`Verb::Propose`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Proposal<'a> {
    pub(crate) epoch: Epoch,
    pub(crate) parties: &'a [u8],
    /// The branch has begun with [`Locking::Share`].
    pub(crate) has_begun: bool,
    /// Some branch of the batch writes. Otherwise no party depends on another.
    pub(crate) writes: bool,
    /// The batch has a transaction that a power cut must not tear, so the reply waits until the logs are synced.
    pub(crate) needs_sync: bool,
    pub(crate) packed: &'a [u8],
}

/// The parameters in the reply to [`Verb::Clock`]. They decide how a node encodes values, and how long those may be.
pub(crate) const VALUE_SETTINGS: [Setting; 7] = [
    Setting::HashMaxListpackEntries,
    Setting::HashMaxListpackValue,
    Setting::SetMaxIntsetEntries,
    Setting::ZsetMaxListpackEntries,
    Setting::ZsetMaxListpackValue,
    Setting::HllSparseMaxBytes,
    Setting::ProtoMaxBulkLen,
];

/// A verb with its arguments. A command follows `Add` and `Block`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Verb<'a> {
    /// Begins the link. The reply is the node as a [`Party`](crate::cluster::commit::Party).
    Open,
    /// Locks encoded [`Slots`](super::Slots).
    Lock { how: Locking, epoch: Epoch, slots: &'a [u8] },
    /// Adds a command. `member` is the position of its request in a batch.
    Add { replying: Replying, mode: ClientMode, member: u16, events: &'a [u8] },
    /// Attributes the following writes to a tracking link, and a read of the key.
    Track { client: u64, key: Option<&'a [u8]> },
    /// Sets the time of all commands, before the first is executed.
    Time { unix_ms: u64, elapsed_ms: u64 },
    /// Asks for the promise to commit. With `needs_room`, it is refused if memory is full.
    Prepare { epoch: Epoch, parties: &'a [u8], needs_room: bool },
    /// Executes the commands and unlocks. The reply has those of the queued ones, up to a size.
    Commit { bytes_max: u64 },
    /// Prepares a numbered branch with all its commands. The reply is an array with the node's proposal.
    Propose(Proposal<'a>),
    /// Commits a numbered branch. The reply is `+WAIT`. When the branch has run, its id is pushed with the reply of
    /// [`Verb::Commit`].
    Decide { number: u64, bytes_max: u64 },
    /// Executes packed reads outside a transaction. The reply has theirs, and then the ages of their keys.
    Read { bytes_max: u64, packed: &'a [u8] },
    /// Executes packed reads at a standby, with the reply of `Read`.
    ReadCopy { bytes_max: u64, packed: &'a [u8] },
    /// Does nothing, but its reply waits until the standbys have all earlier changes.
    Settle,
    /// Does nothing, but its reply waits until the logs of the node and its standby are synced.
    Sync,
    /// Aborts the transaction, or forgets it after all have committed.
    End,
    /// Leaves the outcome to the parties (`cluster/commit.rs`).
    Seal,
    /// Blocks a request whose first attempt has found nothing, without a timeout.
    Block(ClientMode),
    /// Ends a blocked request. The reply is its outcome, `+OK` if that will be pushed, or 0 if the id is unknown.
    Cancel,
    /// Confirms that outcome.
    Forget,
    /// Seals a transaction, and asks for the reply to its commit. That is empty after an abort, and 0 if it is unknown.
    Outcome,
    /// Gives this connection the id, and asks for completion records. The next request has the number 1.
    Register,
    /// Confirms the replies up to a number.
    Confirm { number: u64 },
    /// Closes the connection with the id. The reply has its records, or is 0 if the id is unknown.
    Report,
    /// Asks for the Unix time of the commands, which is fixed from then on, and for [`VALUE_SETTINGS`].
    Clock,
    /// Moves that time forward, before any write is drafted.
    Advance { ms: u64 },
    /// Asks for the number of elements in a locked key, or -1 for another type, and how many of those are promised to
    /// notified clients.
    Count { db: u8, kind: Kind, key: &'a [u8] },
}

pub(crate) fn number(word: &[u8]) -> Result<u64, Error> {
    parse_int(word).and_then(|number| u64::try_from(number).ok()).ok_or(Error::NOT_INTEGER)
}

fn database(db: u8) -> Result<u8, Error> {
    (usize::from(db) < DATABASES_MAX).then_some(db).ok_or(Error::DB_INDEX)
}

impl ClientMode {
    const QUIET: u8 = 1;
    /// A node of 0.4.0 takes this bit for `QUIET`, which does no harm: the first read has touched the keys.
    const REPEATED: u8 = 2;

    fn encode(self) -> [u8; 3] {
        let flags =
            u8::from(self.is_quiet) * Self::QUIET + u8::from(self.is_repeated) * Self::REPEATED;
        [self.db, self.proto.version() as u8, flags]
    }

    fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let &[db, proto, flags] = bytes else { return Err(Error::SYNTAX) };
        let proto = if proto == 3 { Proto::Resp3 } else { Proto::Resp2 };
        let (is_quiet, is_repeated) = (flags & Self::QUIET != 0, flags & Self::REPEATED != 0);
        Ok(ClientMode { db: database(db)?, proto, is_quiet, is_repeated })
    }
}

impl<'a> Verb<'a> {
    /// Returns the database and the command that a whole request of `LARDER TXN` carries, if it does.
    pub(crate) fn command_in(request: Args<'a>) -> Option<(u8, Args<'a>)> {
        let args = request.inner(3);
        match Verb::parse(args).ok()? {
            (Verb::Add { mode, .. } | Verb::Block(mode), at) if at < args.len() => {
                Some((mode.db, args.inner(at)))
            }
            _ => None,
        }
    }

    /// Writes the request, up to its command, which has `more` arguments.
    pub(crate) fn encode(self, out: &mut BytesMut, id: u64, more: usize) {
        let mut put = |words: &[&[u8]]| {
            put_header(out, b'*', 3 + words.len() + more);
            out.extend_from_slice(b"$6\r\nLARDER\r\n$3\r\nTXN\r\n");
            put_bulk(out, itoa::Buffer::new().format(id).as_bytes());
            words.iter().for_each(|word| put_bulk(out, word));
        };
        let (mut one, mut other) = (itoa::Buffer::new(), itoa::Buffer::new());
        match self {
            Verb::Open => put(&[b"OPEN"]),
            Verb::Lock { how, epoch, slots } => {
                let name = match how {
                    Locking::Begin => "BEGIN",
                    Locking::Await => "AWAIT",
                    Locking::More => "LOCK",
                    Locking::Share => "SHARE",
                };
                put(&[name.as_bytes(), one.format(epoch).as_bytes(), slots]);
            }
            Verb::Add { replying, mode, member, events } => {
                let name = match replying {
                    Replying::Now => "RUN",
                    Replying::AtCommit => "QUEUE",
                    Replying::Never => "APPLY",
                };
                let ([db, proto, flags], [low, high]) = (mode.encode(), member.to_le_bytes());
                let mode = [db, proto, flags, low, high];
                put(&[name.as_bytes(), &mode[..if member == 0 { 3 } else { 5 }], events]);
            }
            Verb::Track { client, key: None } => put(&[b"TRACK", one.format(client).as_bytes()]),
            Verb::Track { client, key: Some(key) } => {
                put(&[b"TRACK", one.format(client).as_bytes(), key])
            }
            Verb::Time { unix_ms, elapsed_ms } => {
                put(&[
                    b"TIME",
                    one.format(unix_ms).as_bytes(),
                    other.format(elapsed_ms).as_bytes(),
                ]);
            }
            Verb::Prepare { epoch, parties, needs_room } => {
                put(&[
                    b"PREPARE",
                    one.format(epoch).as_bytes(),
                    parties,
                    if needs_room { b"1" } else { b"0" },
                ]);
            }
            Verb::Commit { bytes_max } => put(&[b"COMMIT", one.format(bytes_max).as_bytes()]),
            Verb::Propose(Proposal { epoch, parties, has_begun, writes, needs_sync, packed }) => {
                let flags = [has_begun, writes, needs_sync].map(u8::from);
                put(&[b"PROPOSE", one.format(epoch).as_bytes(), parties, &flags, packed]);
            }
            Verb::Decide { number, bytes_max } => {
                put(&[b"DECIDE", one.format(number).as_bytes(), other.format(bytes_max).as_bytes()])
            }
            Verb::Read { bytes_max, packed } => {
                put(&[b"READ", one.format(bytes_max).as_bytes(), packed])
            }
            Verb::ReadCopy { bytes_max, packed } => {
                put(&[b"READ-COPY", one.format(bytes_max).as_bytes(), packed])
            }
            Verb::End => put(&[b"END"]),
            Verb::Seal => put(&[b"SEAL"]),
            Verb::Sync => put(&[b"SYNC"]),
            Verb::Settle => put(&[b"SETTLE"]),
            Verb::Block(mode) => put(&[b"BLOCK", &mode.encode()]),
            Verb::Cancel => put(&[b"CANCEL"]),
            Verb::Forget => put(&[b"FORGET"]),
            Verb::Outcome => put(&[b"OUTCOME"]),
            Verb::Register => put(&[b"REGISTER"]),
            Verb::Confirm { number } => put(&[b"CONFIRM", one.format(number).as_bytes()]),
            Verb::Report => put(&[b"REPORT"]),
            Verb::Clock => put(&[b"CLOCK"]),
            Verb::Advance { ms } => put(&[b"ADVANCE", one.format(ms).as_bytes()]),
            Verb::Count { db, kind, key } => put(&[b"COUNT", &[db], kind.name().as_bytes(), key]),
        }
    }

    /// Parses the arguments after the id. Also returns the position of the command, if one follows.
    pub(crate) fn parse(args: Args<'a>) -> Result<(Self, usize), Error> {
        let lock =
            |how| Ok::<_, Error>(Verb::Lock { how, epoch: number(args.at(1))?, slots: args.at(2) });
        let verb = match (args.at(0), args.len()) {
            (name @ (b"QUEUE" | b"RUN" | b"APPLY"), 4..) => {
                let replying = match name {
                    b"RUN" => Replying::Now,
                    b"QUEUE" => Replying::AtCommit,
                    _ => Replying::Never,
                };
                let (mode, member) = match *args.at(1) {
                    [_, _, _, low, high] => (&args.at(1)[..3], u16::from_le_bytes([low, high])),
                    _ => (args.at(1), 0),
                };
                let (mode, events) = (ClientMode::parse(mode)?, args.at(2));
                return Ok((Verb::Add { replying, mode, member, events }, 3));
            }
            (b"BLOCK", 3..) => return Ok((Verb::Block(ClientMode::parse(args.at(1))?), 2)),
            (b"OPEN", 1) => Verb::Open,
            (b"BEGIN", 3) => lock(Locking::Begin)?,
            (b"AWAIT", 3) => lock(Locking::Await)?,
            (b"LOCK", 3) => lock(Locking::More)?,
            (b"SHARE", 3) => lock(Locking::Share)?,
            (b"PROPOSE", 5) => {
                let flags = args.at(3).as_array().ok_or(Error::SYNTAX)?;
                let [has_begun, writes, needs_sync] = flags.map(|flag| flag != 0);
                let (epoch, parties, packed) = (number(args.at(1))?, args.at(2), args.at(4));
                Verb::Propose(Proposal { epoch, parties, has_begun, writes, needs_sync, packed })
            }
            (b"DECIDE", 3) => {
                Verb::Decide { number: number(args.at(1))?, bytes_max: number(args.at(2))? }
            }
            (b"READ", 3) => Verb::Read { bytes_max: number(args.at(1))?, packed: args.at(2) },
            (b"READ-COPY", 3) => {
                Verb::ReadCopy { bytes_max: number(args.at(1))?, packed: args.at(2) }
            }
            (b"TRACK", 2 | 3) => Verb::Track { client: number(args.at(1))?, key: args.get(2) },
            (b"TIME", 3) => {
                Verb::Time { unix_ms: number(args.at(1))?, elapsed_ms: number(args.at(2))? }
            }
            (b"PREPARE", 4) => Verb::Prepare {
                epoch: number(args.at(1))?,
                parties: args.at(2),
                needs_room: args.is(3, "1"),
            },
            (b"COMMIT", 2) => Verb::Commit { bytes_max: number(args.at(1))? },
            (b"END", 1) => Verb::End,
            (b"SEAL", 1) => Verb::Seal,
            (b"SYNC", 1) => Verb::Sync,
            (b"SETTLE", 1) => Verb::Settle,
            (b"COUNT", 4) => {
                let kind = [Kind::List, Kind::Zset]
                    .into_iter()
                    .find(|it| args.at(2) == it.name().as_bytes());
                let (&[db], Some(kind)) = (args.at(1), kind) else { return Err(Error::SYNTAX) };
                Verb::Count { db: database(db)?, kind, key: args.at(3) }
            }
            (b"CANCEL", 1) => Verb::Cancel,
            (b"FORGET", 1) => Verb::Forget,
            (b"OUTCOME", 1) => Verb::Outcome,
            (b"REGISTER", 1) => Verb::Register,
            (b"CONFIRM", 2) => Verb::Confirm { number: number(args.at(1))? },
            (b"REPORT", 1) => Verb::Report,
            (b"CLOCK", 1) => Verb::Clock,
            (b"ADVANCE", 2) => Verb::Advance { ms: number(args.at(1))? },
            _ => return Err(Error::SYNTAX),
        };
        Ok((verb, args.len()))
    }
}

/// Returns whether the reply to a verb need not wait for the node's standby or log. What a transaction reads counts
/// only with its commit, and a failover aborts every branch that is not prepared. The verbs of numbered branches
/// and of checked reads decide for themselves.
pub(crate) fn reveals_nothing(name: &[u8]) -> bool {
    let of_links = matches!(name, b"REGISTER" | b"CONFIRM");
    let of_locks = matches!(name, b"BEGIN" | b"AWAIT" | b"LOCK" | b"END");
    let of_commands = matches!(name, b"QUEUE" | b"RUN" | b"APPLY" | b"TRACK");
    let of_time = matches!(name, b"TIME" | b"CLOCK" | b"ADVANCE");
    let of_numbers = matches!(name, b"SHARE" | b"PROPOSE" | b"DECIDE" | b"READ" | b"READ-COPY");
    of_links || of_locks || of_commands || of_time || of_numbers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    /// Members of the last release send and expect these words.
    #[test]
    fn verbs_keep_their_spelling() {
        let mode = ClientMode { db: 5, proto: Proto::Resp3, is_quiet: true, is_repeated: false };
        let add = |replying, member, events| Verb::Add { replying, mode, member, events };
        let lock = |how| Verb::Lock { how, epoch: 7, slots: b"s" };
        for (verb, line) in [
            (Verb::Open, "OPEN"),
            (lock(Locking::Begin), "BEGIN 7 s"),
            (lock(Locking::Await), "AWAIT 7 s"),
            (lock(Locking::More), "LOCK 7 s"),
            (add(Replying::AtCommit, 0, b"e"), "QUEUE \x05\x03\x01 e GET k"),
            (add(Replying::Now, 0, b""), "RUN \x05\x03\x01  GET k"),
            (add(Replying::Never, 258, b""), "APPLY \x05\x03\x01\x02\x01  GET k"),
            (Verb::Clock, "CLOCK"),
            (Verb::Advance { ms: 2 }, "ADVANCE 2"),
            (Verb::Count { db: 5, kind: Kind::List, key: b"k" }, "COUNT \x05 list k"),
            (Verb::Track { client: 4, key: None }, "TRACK 4"),
            (Verb::Track { client: 4, key: Some(b"k") }, "TRACK 4 k"),
            (Verb::Time { unix_ms: 9, elapsed_ms: 2 }, "TIME 9 2"),
            (Verb::Prepare { epoch: 7, parties: b"p", needs_room: true }, "PREPARE 7 p 1"),
            (Verb::Prepare { epoch: 7, parties: b"p", needs_room: false }, "PREPARE 7 p 0"),
            (Verb::Commit { bytes_max: 80 }, "COMMIT 80"),
            (Verb::End, "END"),
            (Verb::Seal, "SEAL"),
            (Verb::Sync, "SYNC"),
            (Verb::Settle, "SETTLE"),
            (Verb::ReadCopy { bytes_max: 9, packed: b"p" }, "READ-COPY 9 p"),
            (Verb::Block(mode), "BLOCK \x05\x03\x01 BLPOP k 0"),
            (Verb::Block(ClientMode { is_repeated: true, ..mode }), "BLOCK \x05\x03\x03 GET k"),
            (Verb::Cancel, "CANCEL"),
            (Verb::Forget, "FORGET"),
            (Verb::Outcome, "OUTCOME"),
            (Verb::Register, "REGISTER"),
            (Verb::Confirm { number: 3 }, "CONFIRM 3"),
            (Verb::Report, "REPORT"),
        ] {
            let line = format!("LARDER TXN 12 {line}");
            let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            let request = ArgsBuf::build(&words);
            let (parsed, at) = Verb::parse(request.args().inner(3)).unwrap();
            let (mut ours, mut expected, command) =
                (BytesMut::new(), BytesMut::new(), &words[3 + at..]);
            verb.encode(&mut ours, 12, command.len());
            command.iter().for_each(|word| put_bulk(&mut ours, word));
            request.args().encode_into(&mut expected);
            assert_eq!((parsed, ours), (verb, expected));
        }
    }
}
