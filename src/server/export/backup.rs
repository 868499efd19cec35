//! Sends the file of `larder backup`: the journals of all nodes, which end at the same moment.
//!
//! When all walks have ended, each node ends its journal while all slots are locked (`share`).

use super::feed::Sink;
use super::outlet::Outlet;
use super::share::{self, Node, Order, Share, Sources, TRY_AGAIN, UNSERVED, order_all};
use crate::command::Exported;
use crate::config::Trait;
use crate::config::{Access, PARAMS, Param};
use crate::dump::rdb_writer::PART_BYTES;
use crate::journal;
use crate::persistence::backup::{BackupWriter, Header};
use crate::slot::SLOTS;
use crate::state::Server;
use crate::stats::unix_us;
use anyhow::{Result, anyhow, ensure};
use std::io::{self, Write};

/// The steps of a walk for one order: about a megabyte.
const STEPS: usize = 32;

/// The journal of this node.
struct OwnJournal<'a> {
    share: Share<'a>,
    journal: journal::Reader,
}

/// Begins to read the journal of a share.
pub(super) fn open(share: Share<'_>) -> Box<dyn Node + '_> {
    let journal = journal::Reader::for_file(share.node.store.clone(), share.slots.clone());
    Box::new(OwnJournal { share, journal })
}

impl Node for OwnJournal<'_> {
    fn execute(&mut self, order: Order, sink: &mut dyn Sink) -> Result<u16> {
        let server = self.share.server;
        match order {
            Order::Begin => {
                let is_kept = |param: &&Param| {
                    let is_settable = matches!(param.access, Access::RunTime | Access::Config);
                    param.is_of_cluster()
                        && is_settable
                        && !param.is_secret()
                        && !param.has(Trait::OfMachine)
                };
                let defaults = crate::config::Config::default();
                let changed = PARAMS
                    .iter()
                    .filter(is_kept)
                    .filter(|it| server.config.get(it) != defaults.get(it));
                let settings =
                    changed.map(|it| (it.name.to_owned(), server.config.get(it))).collect();
                sink.portion(&serde_json::to_vec(&Header {
                    keys: self.share.keys(),
                    settings,
                    ..Header::default()
                })?)?;
                Ok(self.share.slots.len() as u16)
            }
            Order::Next => {
                let has_more = (0..STEPS).all(|_| self.journal.fill(server.now_us() / 1000));
                let mut block = Vec::new();
                while self.journal.read(&mut block)? {
                    sink.portion(&block)?;
                    block.clear();
                }
                // The records of all nodes are one sequence, in which that would concern the keys of the others.
                ensure!(
                    self.journal.take_replaced() == 0,
                    "a database was flushed or swapped meanwhile"
                );
                Ok(has_more.into())
            }
            Order::Lock => {
                self.share.lock(|| self.journal.end())?;
                sink.portion(&self.share.keys().to_le_bytes()).map(|()| 0)
            }
            Order::Release => self.share.release().map(|()| 0),
        }
    }
}

/// Sends a backup to a client.
pub(super) fn run(server: &Server, mut outlet: Outlet, nodes: Option<&dyn Sources>) -> Result<()> {
    let sent = match nodes {
        Some(nodes) => {
            share::connect(nodes, None).and_then(|mut nodes| send(server, &mut outlet, &mut nodes))
        }
        None if server.member().is_some() => {
            Err(anyhow!("this is one node of a cluster: give the address of a coordinator"))
        }
        None => Share::new(server, outlet.client.clone(), 0..SLOTS as u16)
            .and_then(|own| send(server, &mut outlet, &mut [open(own)]))
            .map_err(|error| anyhow!("{TRY_AGAIN}{error:#}")),
    };
    if let Err(error) = &sent {
        share::refuse(&mut outlet, error)?;
    }
    sent
}

/// Sends bytes of the file as strings, each followed by the percentage that is done.
struct Replies<'a> {
    outlet: &'a mut Outlet,
    buffer: Vec<u8>,
    percent: &'a std::cell::Cell<u64>,
}

impl Write for Replies<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(PART_BYTES);
        self.buffer.extend_from_slice(&bytes[..count]);
        if self.buffer.len() >= PART_BYTES { self.flush() } else { Ok(()) }.map(|()| count)
    }

    fn flush(&mut self) -> io::Result<()> {
        let out = &mut self.outlet.unsent;
        write!(out, "${}\r\n", self.buffer.len())?;
        out.append(&mut self.buffer);
        write!(out, "\r\n:{}\r\n", self.percent.get())?;
        self.outlet.flush(&mut || Ok(())).map_err(io::Error::other)
    }
}

fn send<'a>(server: &Server, outlet: &mut Outlet, nodes: &mut [Box<dyn Node + 'a>]) -> Result<()> {
    let now = || unix_us() / 1000;
    let indexes = server.metadata.current().indexes.clone();
    let mut header =
        Header { unix_ms: now(), users: server.users.text(), indexes, ..Header::default() };
    let slots = order_all(nodes, Order::Begin, &mut |json| {
        let own: Header = serde_json::from_slice(json)?;
        (header.keys, header.settings) = (header.keys + own.keys, own.settings);
        Ok(())
    })?;
    ensure!(slots == SLOTS, UNSERVED);
    let (percent, mut values) = (&std::cell::Cell::new(0), 0);
    let mut file = BackupWriter::new(Replies { outlet, buffer: Vec::new(), percent }, &header)?;
    let mut pass = |nodes: &mut [Box<dyn Node + 'a>]| {
        let walking = order_all(nodes, Order::Next, &mut |block| {
            values += journal::Records(block).flatten().filter(|it| it.replaces().is_some()).count()
                as u64;
            percent.set((values * 100 / header.keys.max(1)).min(99));
            Ok(file.records(block)?)
        })?;
        file.flush()?;
        anyhow::Ok(walking > 0)
    };
    while pass(nodes)? {}
    let mut keys = 0;
    order_all(nodes, Order::Lock, &mut |count| {
        keys += u64::from_le_bytes(count.try_into()?);
        Ok(())
    })?;
    let (unix_ms, mut libraries) = (now(), server.scripts.libraries.notices());
    order_all(nodes, Order::Release, &mut |_| Ok(()))?;
    pass(nodes)?;
    libraries.retain(|notice| notice.code.is_some());
    file.end(&libraries, keys, unix_ms)?;
    let users = Some(header.users.lines().count());
    let summary =
        Exported { keys, libraries: libraries.len() as u64, users, ..Exported::default() };
    write!(outlet.unsent, "+{}\r\n", serde_json::to_string(&summary)?)?;
    tracing::info!(client = outlet.client.addr, keys, "sent a backup");
    outlet.flush(&mut || Ok(()))
}
