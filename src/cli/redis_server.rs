//! What scripts expect of a program called redis-server. Through a link of that name, Larder runs `larder server`.

use crate::resp::REDIS_VERSION;
use clap::Command;
use std::ffi::OsString;
use std::path::Path;

/// Returns whether the process was started under that name.
pub(super) fn is_own_name() -> bool {
    std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with("redis-server"))
}

/// Returns the command line of the process, as one of `larder`.
pub(super) fn command_line() -> Vec<OsString> {
    let mut line: Vec<_> = std::env::args_os().collect();
    if is_own_name() {
        line.splice(..1, ["larder".into(), "server".into()]);
    }
    line
}

/// Answers `larder server --version` and `-v` in the form of Redis, since scripts take the first number for the version of
/// Redis. The answer is an error of clap, as for `larder --version`.
pub(super) fn answer_version(line: &[OsString]) -> clap::error::Result<()> {
    if !matches!(line, [_, role, flag, ..] if role == "server" && (flag == "--version" || flag == "-v"))
    {
        return Ok(());
    }
    let version = format!(
        "v={REDIS_VERSION} sha=00000000:0 malloc=jemalloc bits={} build=0 larder={}",
        usize::BITS,
        env!("RELEASE")
    );
    Command::new("Redis server").version(version).try_get_matches_from(["", "--version"]).map(drop)
}
