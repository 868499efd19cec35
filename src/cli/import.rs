//! The command line of `larder import`.

use super::help::{self, flag};
use super::redis_url::RedisUrl;
use super::target;
use crate::client::Options;
use crate::config::{Misuse, read_secret};
use crate::tools::import::{self, Rules, Source};
use anyhow::{Result, bail};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use std::path::PathBuf;
use std::process::ExitCode;

const ALL_DATABASES: &str = "an import copies all databases: leave the number out of the URL";

/// Returns the command, without the arguments that name the target.
pub(super) fn command() -> Command {
    let switch = |name, text| flag(name, None, text).action(ArgAction::SetTrue);
    Command::new("import")
        .about("Load an RDB, AOF or snapshot file, or copy or follow a running Redis or Valkey")
        .after_help(
            "Examples:\n  larder import dump.rdb 10.0.0.3:6379\n  larder import redis://10.0.0.9:6379 10.0.0.3:6379 \
             --follow\n\nADDR is a coordinator or a lone node. It refuses other writes until the import ends.\n\nExit \
             code:\n  0  all was imported, except what had expired or --skip-unsupported has left out\n  1  nothing or \
             only a part was imported; the output says which, and why\n  2  the command line is wrong",
        )
        .args([
            Arg::new("source")
                .value_name("SOURCE")
                .required(true)
                .value_parser(value_parser!(PathBuf))
                .help("A file, an appendonlydir, - for standard input, or redis://USER:PASSWORD@HOST:PORT"),
            switch("follow", "Apply the writes of the source until Ctrl-C or SIGTERM")
                .conflicts_with_all(["scan", "merge"]),
            switch("scan", "Copy by SCAN and DUMP, where PSYNC is refused"),
            switch("merge", "Keep the keys of the target, except those of the same name"),
            switch("skip-unsupported", "Leave out keys that Larder cannot hold"),
            flag("source-password-file", None, "File with the password of the source")
                .value_name("FILE").hide_short_help(true)
                .help_heading(help::CONNECTION),
        ])
        .args(super::tls::source_flags())
}

pub(super) fn run(matches: &ArgMatches) -> Result<ExitCode> {
    let addr = target::given_addr(matches);
    if target::server(addr.clone(), matches)?.db.is_some_and(|db| db > 0) {
        bail!(Misuse(ALL_DATABASES.to_owned()));
    }
    let target = target::options(addr, matches)?;
    let rules = Rules {
        skips_unsupported: matches.get_flag("skip-unsupported"),
        merges: matches.get_flag("merge"),
    };
    import::run(&source(matches, &target)?, &target, rules)
}

fn source(matches: &ArgMatches, target: &Options) -> Result<Source> {
    let path = matches.get_one::<PathBuf>("source").cloned().unwrap_or_default();
    let (follows, scans) = (matches.get_flag("follow"), matches.get_flag("scan"));
    let Some(url) = path.to_str().filter(|text| text.contains("://")) else {
        if follows || scans {
            bail!(Misuse(
                "--follow and --scan need a server as the source: redis://HOST:PORT".to_owned()
            ));
        }
        return Ok(Source::File(path));
    };
    let file = matches.get_one::<String>("source-password-file");
    let url =
        RedisUrl::parse(url, file.is_some()).map_err(|why| Misuse(format!("the source: {why}")))?;
    if url.db.is_some_and(|db| db > 0) {
        bail!(Misuse(ALL_DATABASES.to_owned()));
    }
    if url.addr == target.addr {
        bail!(Misuse(format!(
            "{} is both source and target: give Larder's address after the source",
            url.addr
        )));
    }
    let tls = super::tls::of_source(&url, matches)?;
    let password = file.map(|path| read_secret(path)).transpose()?.or(url.password);
    let server = Options { addr: url.addr, tls, user: url.user, password, ..target.clone() };
    Ok(match (follows, scans) {
        (true, _) => Source::Follow(server),
        (_, true) => Source::Scan(server),
        _ => Source::Snapshot(server),
    })
}
