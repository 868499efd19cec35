//! The command lines of `larder backup` and `larder restore`.

use super::help::flag;
use super::{target, time};
use crate::client::Options;
use crate::config::{Misuse, port_of};
use crate::tools::import::restore::{self, Request};
use anyhow::{Context, Result, bail};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Returns `backup`, without the arguments that name the server.
pub(super) fn backup_command() -> Command {
    Command::new("backup")
        .about("Save all keys as of one moment, with functions, users and settings")
        .after_help(
            "Examples:\n  larder backup cache.backup 10.0.0.3:6379\n  larder backup - 10.0.0.3:6379 | zstd > \
             cache.backup.zst\n\nADDR is a coordinator or a lone node. It goes on serving.\n\nExit code:\n  0  the file is \
             complete\n  1  the backup has failed; an existing file is unchanged\n  2  the command line is wrong",
        )
        .arg(
            Arg::new("file")
                .value_name("FILE")
                .required(true)
                .value_parser(value_parser!(PathBuf))
                .help("File to create or replace, or - for standard output"),
        )
}

const UNTIL_HELP: &str = "Load append-only files only up to a time, such as 14:05 or \"10m ago\"\n\
                          It may have a date and a zone: \"2026-03-01 14:05:30 UTC\". Without a zone, it is local time.";

/// Returns `restore`, without the flags of the login.
pub(super) fn restore_command() -> Command {
    let switch = |name, text| flag(name, None, text).action(ArgAction::SetTrue);
    Command::new("restore")
        .about("Load a backup, or the directories of nodes, into an empty node or cluster")
        .override_usage("larder restore [OPTIONS] <SOURCE>... [ADDR]")
        .after_help(
            "Examples:\n  larder restore cache.backup 10.0.0.3:6379\n  larder restore --check cache.backup\n  larder \
             restore node-1/ node-2/ 10.0.0.3:6379\n  larder restore --until 14:05 /var/lib/larder 10.0.0.3:6379\n\n\
             ADDR is a coordinator or a lone node. It refuses other writes until \
             the restore ends.\n\nExit code:\n  0  all was restored, or is whole\n  1  nothing or only a part was; the \
             output says which, and why\n  2  the command line is wrong",
        )
        .args([
            Arg::new("source")
                .value_name("SOURCE")
                .required(true)
                .num_args(1..)
                .value_parser(value_parser!(PathBuf))
                .help("A backup, - for standard input, or directories and files of nodes; then ADDR"),
            switch("check", "Only verify the source, and show its times, contents and flushes")
                .conflicts_with_all(["merge", "keys-only", "force"]),
            flag("until", None, UNTIL_HELP).value_name("TIME").value_parser(time::past),
            switch("salvage", "Load damaged files up to the damage, and say what is missing"),
            switch("keys-only", "Leave the users, settings and indexes of the target as they are"),
            switch("merge", "Keep the keys of the target, except those of the same name"),
            switch("unloaded", "Take the files that the nodes have set aside"),
            switch("force", "Go on although this locks the own user out, or slots have no copy of that time"),
        ])
}

fn options(addr: Option<String>, matches: &ArgMatches) -> Result<Options> {
    if target::server(addr.clone(), matches)?.db.is_some_and(|db| db > 0) {
        bail!(Misuse("a backup has all databases: leave the number out of the URL".to_owned()));
    }
    target::options(addr, matches)
}

/// Returns whether a word is surely no path of a file or directory.
fn is_address(word: &Path) -> bool {
    let text = word.to_string_lossy();
    match word.metadata() {
        Ok(about) => about.file_type().is_socket(),
        Err(_) => text.contains("://") || !text.contains('/') && port_of(&text).is_some(),
    }
}

pub(super) fn backup(matches: &ArgMatches) -> Result<ExitCode> {
    let file = matches.get_one::<PathBuf>("file").context("no file")?;
    if is_address(file) {
        bail!(Misuse(
            "the file comes first, as in `larder backup cache.backup HOST:PORT`".to_owned()
        ));
    }
    crate::tools::backup::run(&options(target::given_addr(matches), matches)?, file)
}

pub(super) fn restore(matches: &ArgMatches) -> Result<ExitCode> {
    let mut paths: Vec<PathBuf> = matches.get_many("source").unwrap_or_default().cloned().collect();
    let addr = paths.pop_if(|last| is_address(last)).map(|it| it.to_string_lossy().into_owned());
    if paths.is_empty() || paths.iter().any(|path| is_address(path)) {
        bail!(Misuse(
            "the source comes first, as in `larder restore cache.backup HOST:PORT`".to_owned()
        ));
    }
    let [only_checks, keys_only, merges, unloaded, is_forced] =
        ["check", "keys-only", "merge", "unloaded", "force"].map(|name| matches.get_flag(name));
    let target = (!only_checks).then(|| options(addr, matches)).transpose()?;
    let until_ms = matches.get_one("until").copied();
    let salvages = matches.get_flag("salvage");
    restore::run(&Request {
        paths,
        target,
        merges,
        keys_only,
        is_forced,
        unloaded,
        until_ms,
        salvages,
    })
}
