//! The command line: `larder server | up | node | coordinator | cluster | client | stats`. The flags of a server are its
//! parameters in [`crate::config::PARAMS`].

mod backup;
mod commands;
mod config;
mod failure;
mod generate;
mod help;
mod import;
mod line;
mod options;
mod redis_server;
mod redis_url;
mod target;
mod time;
mod tls;
mod values;
mod variables;

pub use commands::command;
pub use failure::{failed, refused};

use crate::client::{self, stats};
use crate::config::Misuse;
use crate::config::file::{FILE, Location};
use crate::logging::{self, print_line};
use crate::membership::ClusterKey;
use crate::process;
use crate::tools;
use crate::tools::cluster::{leave, rebalance, status, voters};
use anyhow::{Context, Result, bail};
use clap::ArgMatches;
use options::text;
use std::io::{ErrorKind, Write};
use std::process::ExitCode;
use std::time::Duration;

/// Parses the command line and the variables of the environment.
///
/// # Errors
///
/// They are invalid, or help was requested: see [`refused`].
pub fn parse() -> clap::error::Result<ArgMatches> {
    let command = command();
    let line = redis_server::command_line();
    redis_server::answer_version(&line)?;
    let line = config::as_flags(&command, line);
    let line = line::disambiguate(&command, line)?;
    variables::parse(command, &line)
}

/// Executes the command line.
///
/// # Errors
///
/// An error at start, with a message for the user.
pub fn run(matches: &ArgMatches) -> Result<ExitCode> {
    let command = command();
    if let Some(mistake) = variables::mistake(&command, std::env::vars_os()) {
        return Ok(misused(&mistake));
    }
    let mut with_file = None;
    if let Some((role @ ("server" | "up" | "node" | "coordinator"), matches)) = matches.subcommand()
    {
        let adopted = config::adopt(&command, role, matches);
        // A mistake in the file is reported in the format that the flags ask for.
        let given = options::of_process(role, matches);
        let options = adopted.as_ref().ok().and_then(Option::as_ref).unwrap_or(&given);
        let flag = |name| options.flag(name).unwrap_or_default();
        logging::init(flag("log-level"), flag("log-format"))?;
        with_file = adopted?;
        if FILE.get().is_some_and(|file| file.at_start.value("daemonize") == "yes")
            && let Some(code) = process::daemon::begin().context("daemonize")?
        {
            return Ok(code);
        }
    }
    for warning in variables::ignored(&command, matches) {
        logging::warn(&warning);
    }
    match matches.subcommand() {
        Some(("client", matches)) => client::start(&target::client_options(matches)?),
        Some(("config", matches)) => config::run(&command, matches),
        Some(("import", matches)) => import::run(matches),
        Some(("backup", matches)) => backup::backup(matches),
        Some(("restore", matches)) => backup::restore(matches),
        Some(("purge", matches)) => purge(matches),
        Some(("export", matches)) => export(matches),
        Some(("stats", matches)) => {
            let (addr, view) = stats_view(matches)?;
            stats::display(&target::options(addr, matches)?, &view)
        }
        Some(("cluster", matches)) => match matches.subcommand() {
            Some(("keygen", matches)) => keygen(matches.get_one::<String>("file")),
            Some(("status", matches)) => {
                let login = login_options(matches)?;
                status::run(&login, matches.get_flag("json"))
            }
            Some(("leave", matches)) => {
                let login = login_options(matches)?;
                let wait = !matches.get_flag("no-wait");
                leave::run(&login, &text(matches, "node"), wait, matches.get_flag("force"))
            }
            Some(("failover", matches)) => {
                tools::cluster::failover::failover(&login_options(matches)?, &text(matches, "node"))
            }
            Some(("rebalance", matches)) => {
                let login = login_options(matches)?;
                let nodes = matches.get_one::<u16>("nodes").copied().map(usize::from);
                let (dry_run, force) = (matches.get_flag("dry-run"), matches.get_flag("force"));
                rebalance::run(&login, dry_run, force, nodes)
            }
            Some(("stop", matches)) => {
                tools::cluster::stop::stop(&login_options(matches)?, matches.get_flag("force"))
            }
            Some(("upgrade", matches)) => {
                tools::cluster::upgrade::upgrade(&login_options(matches)?)
            }
            Some(("voters", matches)) => change_voters(matches),
            _ => bail!("no command"),
        },
        Some(("generate", matches)) => generate::run(command, matches),
        Some((role, matches)) => {
            let reread = |file: &Location| {
                config::load((&command, role), Some(matches), file, &file.read_again()?)
            };
            process::run(&with_file.unwrap_or_else(|| options::of_process(role, matches)), &reread)
        }
        None => bail!("no command"),
    }
}

/// Shows or changes the voters.
fn change_voters(matches: &ArgMatches) -> Result<ExitCode> {
    let (action, matches) = match matches.subcommand() {
        Some(("add", matches)) => (voters::Action::Add, matches),
        Some(("remove", matches)) => (voters::Action::Remove, matches),
        Some(("promote", matches)) => (voters::Action::Promote, matches),
        _ => return voters::list(&login_options(matches)?),
    };
    let login = login_options(matches)?;
    voters::order(&login, action, &text(matches, "coordinator"))
}

fn purge(matches: &ArgMatches) -> Result<ExitCode> {
    let pattern = matches.get_one::<std::ffi::OsString>("pattern").context("no pattern")?;
    if target::given_addr(matches).is_some_and(|addr| addr.contains('*') && !addr.contains("://")) {
        bail!(Misuse(
            "the pattern comes first, and there is only one, as in `larder purge 'user:*' HOST:PORT`"
                .to_owned()
        ));
    }
    let word = pattern.to_string_lossy();
    if target::given_addr(matches).is_none() && word.parse::<std::net::SocketAddr>().is_ok() {
        bail!(Misuse(format!(
            "the pattern is missing, as in `larder purge 'user:*' {word}`; if {word} is a key, use DEL"
        )));
    }
    let options = target::database_options(matches)?;
    tools::purge::run(&options, pattern.as_encoded_bytes(), matches.get_flag("dry-run"))
}

fn export(matches: &ArgMatches) -> Result<ExitCode> {
    let file = matches.get_one::<std::path::PathBuf>("file").context("no file")?;
    let word = file.to_string_lossy();
    if word == "-"
        || word.contains("://")
        || !word.contains('/') && crate::config::port_of(&word).is_some()
    {
        bail!(Misuse(
            "the last argument must name a file, as in `larder export HOST:PORT dump.rdb`"
                .to_owned()
        ));
    }
    if target::server(target::given_addr(matches), matches)?.db.is_some_and(|db| db > 0) {
        bail!(Misuse("an export has all databases: leave the number out of the URL".to_owned()));
    }
    let [field_ttls, stream_format] = ["field-ttls", "stream-format"]
        .map(|name| matches.get_one::<String>(name).map(String::as_str));
    let choices = tools::export::Choices { field_ttls, stream_format };
    tools::export::run(&login_options(matches)?, file, &choices)
}

/// Reports invalid usage in the format in which clap reports other errors.
fn misused(mistake: &str) -> ExitCode {
    let kind = clap::error::ErrorKind::InvalidValue;
    refused(&clap::Error::raw(kind, format!("{mistake}\n")).with_cmd(&command()))
}

/// Generates the key of a cluster, and writes it to a file or to standard output.
fn keygen(file: Option<&String>) -> Result<ExitCode> {
    let key = ClusterKey::generate()?;
    match file {
        Some(path) => {
            key.write(path)?;
            print_line(&format!("{path}: a new cluster key, fingerprint {}", key.fingerprint()));
        }
        // A key that could not be written is lost, so report that. Only a closed pipe is no error.
        None => match writeln!(std::io::stdout(), "{}", key.to_text().trim_end()) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => {
                return Err(error).context("cannot write the new key to standard output");
            }
            _ => {}
        },
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the address of the server, and the requested view of its statistics.
fn stats_view(matches: &ArgMatches) -> Result<(Option<String>, stats::Selection)> {
    let mut addr = target::given_addr(matches);
    let mut watch = None;
    if let Some(given) = matches.get_one::<String>("watch") {
        let mut seconds = given.as_str();
        // For `larder stats --watch 127.0.0.1:4000`, clap takes the address for the seconds.
        if seconds.contains([':', '/']) && addr.is_none() {
            (addr, seconds) = (Some(given.clone()), "1");
        }
        let parsed =
            seconds.parse().ok().or_else(|| Some(values::parse_time(seconds)?.as_secs_f64()));
        let parsed = parsed.filter(|seconds| (0.1..=86_400.0).contains(seconds));
        let Some(seconds) = parsed else {
            bail!(Misuse(format!("--watch {seconds:?}: expected seconds, from 0.1 to 86400")));
        };
        watch = Some(Duration::from_secs_f64(seconds));
    }
    let by = matches.get_one::<String>("by").and_then(|name| stats::By::named(name));
    let count = matches.get_one("count").copied();
    Ok((addr, stats::Selection { by, watch, count, json: matches.get_flag("json") }))
}

fn login_options(matches: &ArgMatches) -> Result<client::Options> {
    target::options(target::given_addr(matches), matches)
}
