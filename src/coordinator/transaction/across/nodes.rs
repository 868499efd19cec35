//! Reads and writes single keys for a command, within its limits (`command/parcel.rs`).

use crate::collections::Kind;
use crate::config::Setting;
use crate::coordinator::plan::MEMORY_PER_BYTE;
use crate::coordinator::plan::gather::too_large;
use crate::coordinator::transaction::attempt::{Attempt, Halt, Mode, When};
use crate::resp::raw::{elements, int, text};
use crate::resp::{Args, ArgsBuf, Error, Proto, is_nothing};
use bytes::Bytes;

/// The most keys that are asked for at once. Other clients are served in between.
pub(super) const BATCH: usize = 1024;

/// The arguments of LARDER FETCH: a key, what is needed of it, and the name of a field or member.
pub(super) type Wanted<'a> = (&'a [u8], &'a str, Option<&'a [u8]>);

/// The reply to LARDER FETCH for a key that exists.
pub(super) struct Fetched {
    kind: Bytes,
    pub(super) bytes: u64,
    pub(super) content: Option<Bytes>,
}

impl Fetched {
    pub(super) fn parse(reply: &Bytes) -> Result<Option<Self>, Error> {
        if is_nothing(reply) {
            return Ok(None);
        }
        let parsed = elements(reply).and_then(|all| {
            let [kind, bytes, content] = <[_; 3]>::try_from(all).ok()?;
            Some(Fetched {
                kind: reply.slice_ref(text(&reply[kind])?),
                bytes: int(&reply[bytes])?.unsigned_abs(),
                content: text(&reply[content]).map(|content| reply.slice_ref(content)),
            })
        });
        parsed.map(Some).ok_or_else(|| unexpected(reply))
    }

    pub(super) fn is(&self, kind: Kind) -> bool {
        self.kind == kind.name()
    }
}

pub(super) fn unexpected(reply: &[u8]) -> Error {
    let start = reply[..reply.len().min(200)].trim_ascii_end().escape_ascii();
    Error::from(format!("ERR a step of a command across nodes got this reply: {start}"))
}

/// The nodes, as one command of a transaction uses them.
pub(super) struct Nodes<'t> {
    pub(super) attempt: &'t mut Attempt,
    pub(super) db: u8,
    pub(super) proto: Proto,
    pub(super) in_script: bool,
    /// Bytes that count against `gather-max`.
    gathered: u64,
}

impl<'t> Nodes<'t> {
    pub(super) fn new(attempt: &'t mut Attempt, mode: Mode<'_>) -> Self {
        Nodes { attempt, db: mode.db, proto: mode.proto, in_script: mode.in_script, gathered: 0 }
    }

    pub(super) fn setting(&self, id: Setting) -> u64 {
        self.attempt.router.server().config.number_of(id)
    }

    pub(super) fn mode<'e>(&self, events: &'e str) -> Mode<'e> {
        Mode { db: self.db, proto: self.proto, events, in_script: self.in_script }
    }

    /// Sends a command, whose reply comes from [`Attempt::replies`].
    pub(super) async fn send(&mut self, args: Args<'_>) -> Result<(), Halt> {
        let mode = self.mode("");
        self.attempt.send(args, mode, When::Now).await.map(drop)
    }

    /// Does the same with LARDER COMPUTE for a key. The reply is in RESP2.
    pub(super) async fn compute(&mut self, key: &[u8], command: &[&[u8]]) -> Result<(), Halt> {
        let request = ArgsBuf::build(&[&[&b"LARDER"[..], b"COMPUTE", key][..], command].concat());
        let mode = Mode { proto: Proto::Resp2, ..self.mode("") };
        self.attempt.send(request.args(), mode, When::Now).await.map(drop)
    }

    /// Executes a command, and waits for its reply.
    pub(super) async fn call(&mut self, args: Args<'_>) -> Result<Bytes, Halt> {
        self.send(args).await?;
        Ok(self.attempt.replies().await?.pop().unwrap_or_default())
    }

    /// Adds a write. Unless `events` is empty, they replace its own.
    pub(super) async fn write(&mut self, words: &[&[u8]], events: &str) -> Result<(), Halt> {
        let (request, mode) = (ArgsBuf::build(words), self.mode(events));
        self.attempt.send(request.args(), mode, When::AtCommit).await.map(drop)
    }

    /// Sets a key to a fetched value.
    pub(super) async fn put(
        &mut self,
        key: &[u8],
        value: Fetched,
        events: &str,
    ) -> Result<(), Halt> {
        let bytes_max = self.setting(Setting::ProtoMaxBulkLen);
        let Some(parcel) = value.content.filter(|parcel| parcel.len() as u64 <= bytes_max) else {
            return Err(Halt::Fail(Error::from(format!(
                "ERR the value has to move to another node and takes more than proto-max-bulk-len ({bytes_max} \
                 bytes). Keys with a common {{tag}} are on one node"
            ))));
        };
        self.write(&[b"LARDER", b"PUT", key, &parcel], events).await
    }

    /// Asks about keys. Content that takes more than `bytes_max` is left out.
    pub(super) async fn fetch(
        &mut self,
        wanted: &[Wanted<'_>],
        bytes_max: u64,
    ) -> Result<Vec<Option<Fetched>>, Halt> {
        let (mut all, bytes_max) = (Vec::with_capacity(wanted.len()), bytes_max.to_string());
        for batch in wanted.chunks(BATCH) {
            for &(key, what, name) in batch {
                let mut words =
                    vec![&b"LARDER"[..], b"FETCH", key, bytes_max.as_bytes(), what.as_bytes()];
                words.extend(name);
                self.send(ArgsBuf::build(&words).args()).await?;
            }
            for reply in self.attempt.replies().await? {
                all.push(Fetched::parse(&reply)?);
            }
        }
        Ok(all)
    }

    /// Asks about one key.
    pub(super) async fn fetch_one(
        &mut self,
        wanted: Wanted<'_>,
        bytes_max: u64,
    ) -> Result<Option<Fetched>, Halt> {
        Ok(self.fetch(&[wanted], bytes_max).await?.pop().flatten())
    }

    /// Counts bytes against `gather-max`.
    pub(super) fn count(&mut self, bytes: u64) -> Result<(), Error> {
        let bytes_max = self.setting(Setting::GatherMax);
        self.gathered = self.gathered.saturating_add(bytes);
        if self.gathered > bytes_max {
            return Err(too_large(bytes_max as usize));
        }
        self.attempt.note_fetched(self.gathered)
    }

    /// Returns the contents of keys. So that the nodes never send much more than `gather-max`, each key gets an equal
    /// share of it; larger ones are then fetched one by one.
    pub(super) async fn gather(
        &mut self,
        wanted: &[Wanted<'_>],
    ) -> Result<Vec<Option<Bytes>>, Halt> {
        let memory_max = self.setting(Setting::GatherMax) * MEMORY_PER_BYTE;
        let mut contents = Vec::with_capacity(wanted.len());
        for batch in wanted.chunks(BATCH) {
            let share = memory_max / batch.len() as u64;
            for (mut found, &one) in self.fetch(batch, share).await?.into_iter().zip(batch) {
                let bytes = found.as_ref().map_or(0, |found| found.bytes);
                if bytes > memory_max {
                    self.count(bytes)?;
                } else if bytes > share {
                    found = self.fetch_one(one, u64::MAX).await?;
                }
                let content = found.and_then(|found| found.content);
                self.count(content.as_ref().map_or(0, Bytes::len) as u64)?;
                contents.push(content);
            }
        }
        Ok(contents)
    }
}
