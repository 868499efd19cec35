//! Lets a connection wait for the disk tier (`node/cold.rs`), and meanwhile reads the cold values of its next requests.

use super::Connection;
use crate::command::cold::needed_keys;
use crate::command::{PredictedSession, Runner, lookup};
use crate::resp::Decoder;
use crate::server::dispatch::Service;
use crate::server::timers::sleep;
use crate::state::transactions::ledger::verb::Verb;
use crate::state::{Client, DiskNeed};
use crate::store::Read;
use crate::store::{Reading, Store};
use crate::task::spawn_local;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The values of so many requests are read together, unless those before them take so many bytes.
const AHEAD_MAX: usize = 256;
pub(super) const AHEAD_BYTES_MAX: usize = 4 << 20;

/// Wakes a connection when the values of a request that is due have been read, and the `others` too.
pub(super) fn wake_after(
    due: Option<(Arc<Store>, Arc<Reading>)>,
    others: Vec<Arc<Read>>,
    client: Arc<Client>,
) {
    spawn_local(async move {
        let _turn = match &due {
            Some((store, due)) if !due.has_begun() => store.tier.readers.turn(due.bytes()).await,
            _ => None,
        };
        for read in due.iter().flat_map(|(_, due)| due.begin()).chain(&others) {
            read.ended(sleep).await;
        }
        client.wake();
    });
}

impl<S: Service> Connection<S> {
    /// Begins the wait of the first request of the input, if that needs the disk. Otherwise lets go of the values that were
    /// read, once no request is left for them. No shard may be locked.
    #[cold]
    pub(super) fn wait_for_disk(&mut self) {
        let Some(mut disk) = self.session.at_node.disk.take() else { return };
        let client = self.session.client.clone();
        match self.wait.take_disk_need() {
            Some(DiskNeed::Values(store, due)) => {
                let mut reads = Vec::new();
                self.read_ahead(&store, (self.session.db(), &self.input), &mut reads);
                // The earlier reads may be for later requests, if the process has several nodes.
                let bytes: usize = disk.reads.iter().chain(&reads).map(|read| read.bytes()).sum();
                disk.reads.retain(|_| bytes <= AHEAD_BYTES_MAX);
                disk.reads.extend_from_slice(&reads);
                disk.end_request();
                wake_after(Some((store, due)), reads, client);
            }
            Some(DiskNeed::Room(store, bytes)) => {
                disk.limit_held();
                let has_had_room =
                    disk.has_had_room.insert(Arc::new(AtomicBool::new(false))).clone();
                spawn_local(async move {
                    store.room(bytes, sleep).await;
                    has_had_room.store(true, Relaxed);
                    client.wake();
                });
            }
            None if self.wait.is_nothing() => return,
            None => disk.limit_held(),
        }
        self.session.at_node.disk = Some(disk);
    }

    /// Adds the reads for encoded requests, of which the first runs in `db`. Keys of other stores are not found, and a wrong guess only costs time.
    pub(super) fn read_ahead(
        &self,
        store: &Store,
        (db, mut rest): (u8, &[u8]),
        reads: &mut Vec<Arc<Read>>,
    ) {
        let (server, limits) = (&*self.worker.server, self.limits());
        let mut predicted = PredictedSession { db, proto: self.session.proto() };
        let mut keyspace = store.lock_none(predicted.db, server.now_us() / 1000);
        let mut decoder = Decoder::default();
        let mut bytes: usize = reads.iter().map(|read| read.bytes()).sum();
        for _ in 0..AHEAD_MAX {
            let Ok(Some(decoded)) = decoder.decode(rest, limits) else { return };
            let args = decoder.args(rest, &decoded);
            let found =
                Some(args).filter(|args| !args.is_empty()).and_then(|args| lookup(args).ok());
            if let Some(found) = found {
                found.row.run.follow.inspect(|follow| follow(server, args, &mut predicted));
                let inner =
                    (found.runner == Runner::TxnStep).then(|| Verb::command_in(args)).flatten();
                let (db, args) = inner.unwrap_or((predicted.db, args));
                let found = inner.and_then(|_| lookup(args).ok()).unwrap_or(found);
                for key in needed_keys(store, found, args) {
                    if bytes >= AHEAD_BYTES_MAX || !store.tier.readers.has_room_ahead(0) {
                        return;
                    }
                    reads
                        .extend(keyspace.read_ahead(db, key).inspect(|read| bytes += read.bytes()));
                }
            }
            rest = &rest[decoded.length..];
        }
    }
}
