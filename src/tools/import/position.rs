//! Asks the source how far its stream of commands has come: for the lag, and for the time at which commands ran.

use super::wire::{Wire, field, text};
use crate::client::Options;
use anyhow::Result;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

const ASK_EVERY: Duration = Duration::from_millis(200);

/// An answer of the source.
pub(super) struct Position {
    pub(super) asked: Instant,
    /// `None` if it refuses INFO.
    pub(super) offset: Option<u64>,
    /// Commands after the offset ran after this time. A replica does not know that: it may lag itself.
    pub(super) time: Option<u64>,
    pub(super) role: Role,
}

/// What a source is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// A master, or a server that refuses INFO.
    Master,
    Replica,
    /// A replica that has lost its master.
    CutOff,
    /// A replica that takes writes of its own clients, which it passes on to nobody.
    Writable,
}

impl Role {
    pub(super) fn of(info: &str) -> Self {
        match (field(info, "master_link_status"), field(info, "slave_read_only")) {
            (None, _) => Role::Master,
            (_, Some("0")) => Role::Writable,
            (Some("up"), _) => Role::Replica,
            _ => Role::CutOff,
        }
    }
}

/// Starts a thread that asks again and again.
pub(super) fn watch(source: &Options) -> Result<Receiver<Position>> {
    let (source, (sender, positions)) = (source.clone(), sync_channel(16));
    std::thread::Builder::new().spawn(move || {
        let mut wire = None;
        loop {
            wire = wire.or_else(|| Wire::open(&source).ok());
            match wire.as_mut().map(ask) {
                Some(Ok(position)) => {
                    if sender.send(position).is_err() {
                        return;
                    }
                }
                _ => wire = None,
            }
            std::thread::sleep(ASK_EVERY);
        }
    })?;
    Ok(positions)
}

fn ask(wire: &mut Wire) -> Result<Position> {
    let (asked, info) = (Instant::now(), text(&wire.ask("INFO server replication")?));
    let number = |name| field(&info, name)?.parse::<u64>().ok();
    let time = number("server_time_usec").filter(|_| field(&info, "role") == Some("master"));
    let (offset, role) = (number("master_repl_offset"), Role::of(&info));
    Ok(Position { asked, offset, time: time.map(|us| us / 1000), role })
}
