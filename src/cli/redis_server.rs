//! What scripts expect of a program called redis-server. Through a link of that name or valkey-server, Larder runs `larder server`.

use super::options::has_name_of_redis_server;
use super::variables;
use crate::config::Setting;
use clap::Command;
use clap::error::ErrorKind;
use std::ffi::OsString;

/// Returns the command line of the process, as one of `larder`.
pub(super) fn command_line() -> Vec<OsString> {
    let mut line: Vec<_> = std::env::args_os().collect();
    if has_name_of_redis_server() {
        line.splice(..1, ["larder".into(), "server".into()]);
    }
    line
}

/// Answers `larder server --version` and `-v` in the form of Redis, since scripts take the first number for the version of
/// Redis. The answer is an error of clap, as for `larder --version`.
pub(super) fn answer_version(line: &[OsString]) -> clap::error::Result<()> {
    let (param, is_asked) = (Setting::RedisVersion.param(), |it| it == "--version" || it == "-v");
    let flag = format!("--{}", param.name);
    let given = match line {
        [_, role, ..] if role != "server" => return Ok(()),
        [_, _, name, value, last] | [_, _, last, name, value]
            if *name == *flag && is_asked(last) =>
        {
            Some(value.clone())
        }
        [_, _, first, ..] if is_asked(first) => std::env::var_os(variables::name_of(param.name)),
        _ => return Ok(()),
    };
    let given = given.map_or(param.default.into(), |it| it.to_string_lossy().into_owned());
    let redis_version = param.normalize(given.trim()).map_err(|reason| {
        clap::Error::raw(ErrorKind::InvalidValue, format!("{flag} {given:?}: {reason}\n"))
    })?;
    let version = format!(
        "v={redis_version} sha=00000000:0 malloc=jemalloc bits={} build=0 larder={}",
        usize::BITS,
        env!("RELEASE")
    );
    Command::new("Redis server").version(version).try_get_matches_from(["", "--version"]).map(drop)
}
