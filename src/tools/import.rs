//! `larder import`: fills a node or a cluster from an RDB or append-only file, or from a running Redis or Valkey.
//!
//! The importer is a client of a coordinator, so it knows nothing of slots' primaries. `state/intake.rs` says what the
//! nodes do for it.

mod across;
mod aof;
mod backup;
mod directories;
mod documents;
mod file;
mod findings;
mod follow;
mod indexes;
mod input;
mod lease;
mod loader;
mod outage;
mod position;
mod propagated;
mod refetch;
mod replay;
mod replica;
pub(crate) mod restore;
mod scan;
mod scratch;
mod sink;
mod skipped;
mod snapshot;
mod spool;
mod target;
mod wire;
mod writes;

pub(crate) use aof::read_appended;

use crate::client::Options;
use crate::client::outcome::exit_code;
use anyhow::{Result, anyhow};
use loader::Loader;
use std::path::PathBuf;
use std::process::ExitCode;

/// Where the keys come from.
pub(crate) enum Source {
    /// A file or an append-only directory; `-` is standard input.
    File(PathBuf),
    /// A snapshot that a server sends to a replica.
    Snapshot(Options),
    /// The same, and the writes after it.
    Follow(Options),
    /// A server's replies to SCAN and DUMP.
    Scan(Options),
}

/// The flags that apply to every source.
#[derive(Clone, Copy)]
pub(crate) struct Rules {
    pub(crate) skips_unsupported: bool,
    /// Whether the target may have keys.
    pub(crate) merges: bool,
}

/// Runs an import, and prints its summary.
pub(crate) fn run(source: &Source, target: &Options, rules: Rules) -> Result<ExitCode> {
    exit_code(import(source, target, rules).map(|()| true))
}

fn import(source: &Source, target: &Options, rules: Rules) -> Result<()> {
    // Before a target that has keys makes the user flush it.
    if let Source::File(path) = source
        && path.as_os_str() != "-"
        && !path.exists()
    {
        input::open(path).map_err(|error| anyhow!("{error:#}. Nothing was imported"))?;
    }
    let mut loader = Loader::connect(target, rules)?;
    let loaded = match source {
        Source::File(path) => file::load(path, &mut loader),
        Source::Snapshot(server) => follow::copy(server, &mut loader),
        Source::Follow(server) => follow::follow(server, &mut loader),
        Source::Scan(server) => scan::copy(server, &mut loader),
    };
    conclude(loaded, &mut loader, rules)
}

/// Ends an import. An error says what the target has then.
fn conclude(loaded: Result<()>, loader: &mut Loader, rules: Rules) -> Result<()> {
    loaded.and_then(|()| loader.finish()).map_err(|error| {
        let state = match (loader.target.is_changed(), rules.merges) {
            (false, _) => "Nothing was imported",
            (true, true) => "The import is incomplete",
            (true, false) => {
                "The import is incomplete: run FLUSHALL at the target before the next one"
            }
        };
        anyhow!("{}. {state}", format!("{error:#}").trim_end_matches('.'))
    })
}
