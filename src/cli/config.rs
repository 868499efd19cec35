//! Servers with a configuration file, and `larder config`.

mod directives;
mod flags;
mod merge;
mod redis;

pub(super) use super::variables::DIRECTIVE;
pub(super) use flags::directive_flag;

use super::help::flag;
use super::options::text;
use crate::command::renames;
use crate::config::file::{COMMAND_LINE, Directive, Location, STDIN, line_of};
use crate::config::{DEFAULT_HOST, DEFAULT_PORT, Misuse, find, port_of};
use crate::logging::print_line;
use crate::process::Options;
use crate::process::file::{self, Loaded};
use anyhow::{Context, Result, bail};
use clap::{Arg, ArgMatches, Command};
use std::ffi::OsString;
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::process::ExitCode;

const ROLES: [&str; 4] = ["server", "node", "coordinator", "up"];
/// Width of the comments in a generated file.
const COLUMNS: usize = 100;

pub(super) fn command() -> Command {
    let check = Command::new("check")
        .about("Check a configuration file, without starting a server")
        .after_help("Exit code:\n  0  the file is valid\n  1  it is not; the output says why\n  2  the command line is wrong")
        .arg(Arg::new("file").value_name("FILE").required(true).help("File in the syntax of redis.conf, or - for standard input"))
        .arg(
            flag("role", None, "server, node, coordinator or up\nDefault: node, unless a directive needs another role.")
                .value_name("ROLE")
                .value_parser(ROLES)
                .hide_possible_values(true),
        );
    let role = Arg::new("role").value_name("ROLE").required(true).value_parser(ROLES);
    let default = Command::new("default")
        .about("Print a configuration file that explains every flag of a role")
        .arg(role.help("Whom the file is for"));
    Command::new("config")
        .about("Check a configuration file, or print one with the defaults")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([check, default])
}

/// Turns the arguments that a server takes as redis-server does into flags: a file, directives, and `-`.
pub(super) fn as_flags(larder: &Command, mut line: Vec<OsString>) -> Vec<OsString> {
    let is_server = line.get(1).is_some_and(|role| role == "server" || role == "node");
    // In `--requirepass -`, the dash is a value.
    let awaits_value =
        |word: &str| word.starts_with("--") && !word.contains(['=', ' ']) && word != "--save";
    let dash = (2..line.len()).find(|&at| {
        is_server && line[at] == STDIN && !awaits_value(&line[at - 1].to_string_lossy())
    });
    if let Some(at) = dash {
        line.remove(at);
    }
    let mut line = flags::lift_directives(larder, name_file(larder, line));
    if dash.is_some() {
        line.insert(2, format!("--{DIRECTIVE}={STDIN}").into());
    }
    line
}

/// Puts `--config` before the first argument of a server, if that is a file and no address.
fn name_file(larder: &Command, mut line: Vec<OsString>) -> Vec<OsString> {
    let role = line.get(1).and_then(|name| larder.find_subcommand(name));
    let Some(role) = role.filter(|role| ROLES.contains(&role.get_name())) else { return line };
    let mut at = 2;
    while let Some(word) = line.get(at).map(|word| word.to_string_lossy().into_owned()) {
        let Some(long) = word.strip_prefix("--") else {
            let exists = Path::new(&word).metadata().is_ok_and(|about| !about.is_dir());
            if port_of(&word).is_none() && (exists || word.ends_with(".conf")) {
                line.insert(at, "--config".into());
            }
            break;
        };
        let is_switch = |arg: &Arg| {
            arg.get_long() == Some(long)
                && (!arg.get_action().takes_values() || arg.is_require_equals_set())
        };
        at += if long.contains('=') || role.get_arguments().any(is_switch) { 1 } else { 2 };
    }
    line
}

/// Combines the directives of a file with the flags and variables of a server.
pub(super) fn load(
    (larder, role): (&Command, &str),
    given: Option<&ArgMatches>,
    location: &Location,
    directives: &[Directive],
) -> Result<Loaded> {
    let role = larder.find_subcommand(role).context("no command")?;
    let roles = ROLES.iter().filter_map(|name| larder.find_subcommand(name));
    let flags = roles.flat_map(Command::get_arguments).filter_map(Arg::get_long).collect();
    let mut meaning = directives::interpret(role, flags, directives)?;
    if directives.is_empty() && location.has_file() {
        meaning.content.remarks.push("The file has no directives.".to_owned());
    }
    merge::merge(role, given, location, meaning)
}

/// Reads the file of a server that starts, if it has one. Returns the flags with the file's values.
pub(super) fn adopt(larder: &Command, role: &str, given: &ArgMatches) -> Result<Option<Options>> {
    let path = given.get_one::<String>("config");
    let lines = given.try_get_many::<String>(DIRECTIVE).ok().flatten().unwrap_or_default();
    // On the command line, it is a directive already.
    let dir = given.try_get_one::<String>("dir").ok().flatten();
    let mut lines: Vec<String> = lines.cloned().collect();
    if !lines.iter().any(|line| line.starts_with("dir ")) {
        lines.extend(dir.map(|dir| flags::line_of("dir", [dir.as_bytes()])));
    }
    if path.is_none() && lines.is_empty() && role != "server" {
        return Ok(None);
    }
    let location = Location::of(path.map(String::as_str), lines)?;
    let loaded = location.read().and_then(|all| load((larder, role), Some(given), &location, &all));
    let loaded = loaded.map_err(|error| match format!("{error:#}") {
        text if text.starts_with(COMMAND_LINE) => Misuse(text).into(),
        _ => error,
    })?;
    renames::install(loaded.content.renames.clone(), role == "server");
    file::adopt(location, loaded).map(Some)
}

pub(super) fn run(larder: &Command, matches: &ArgMatches) -> Result<ExitCode> {
    match matches.subcommand() {
        Some(("check", matches)) => check(larder, matches)?,
        Some((_, matches)) => {
            let role = larder.find_subcommand(text(matches, "role")).context("no command")?;
            if let Err(error) = std::io::stdout().write_all(default_file(role).as_bytes())
                && error.kind() != ErrorKind::BrokenPipe
            {
                return Err(error).context("cannot write to standard output");
            }
        }
        None => bail!("no command"),
    }
    Ok(ExitCode::SUCCESS)
}

fn check(larder: &Command, matches: &ArgMatches) -> Result<()> {
    let path = text(matches, "file");
    let location = Location::of(Some(&path), Vec::new())?;
    let directives = location.read()?;
    let given = matches.get_one::<String>("role").map(String::as_str);
    let role = given.or_else(|| directives.iter().find_map(role_of)).unwrap_or("node");
    let loaded = load((larder, role), None, &location, &directives)?;
    file::check(&loaded).with_context(|| path.clone())?;
    print_line(&format!("{path} is valid for `larder {role}`."));
    let has = |name: &str| !loaded.content.value(name).is_empty();
    if given.is_none() && role == "node" && has("cluster-key-file") && !has("join") {
        print_line(
            "It has no `join`: if it is for the first coordinator, check it with --role coordinator.",
        );
    }
    loaded.content.remarks.iter().for_each(|remark| print_line(remark));
    Ok(())
}

/// Returns the only role that has a directive.
fn role_of(directive: &Directive) -> Option<&'static str> {
    match directive.name.as_str() {
        "fixed" | "replicas" => Some("up"),
        "nodes" if !directive.words.concat().contains(&b':') => Some("up"),
        "nodes" | "authority" | "node-password-file" => Some("coordinator"),
        _ => None,
    }
}

fn default_file(role: &Command) -> String {
    let mut out = comment(&format!(
        "For `larder {} --config FILE`, in the syntax of redis.conf. Flags and variables win over it. Lines such as \
         #timeout 0 show the default; capitals stand for a value of yours.",
        role.get_name()
    ));
    out += &format!("\nbind {DEFAULT_HOST}\nport {DEFAULT_PORT}\n");
    let mut args: Vec<&Arg> = role.get_arguments().collect();
    args.sort_by_key(|arg| arg.get_help_heading());
    let mut heading = None;
    for arg in args {
        let name = directives::name_of(arg);
        if ["addr", "bind", "port", "config", DIRECTIVE].contains(&name.as_str()) {
            continue;
        }
        if heading != arg.get_help_heading() {
            heading = arg.get_help_heading();
            out += &format!("\n######## {} ########\n", heading.unwrap_or_default());
        }
        let help = arg.get_long_help().map(ToString::to_string).unwrap_or_default();
        let help: Vec<&str> = help.lines().filter(|line| !line.contains("[env: ")).collect();
        let param = find(name.as_bytes())
            .filter(|param| !param.default.is_empty() && !param.help.contains("Default:"));
        let value = match (param, arg.get_default_values(), arg.get_value_names()) {
            (Some(param), ..) => param.default.to_owned(),
            (_, [default], _) => default.to_string_lossy().into_owned(),
            (.., Some([placeholder])) => placeholder.to_string(),
            _ => "no".to_owned(),
        };
        out += &format!("\n{}#{}\n", comment(&help.join(" ")), line_of(&name, &value));
    }
    out
}

fn comment(text: &str) -> String {
    let (mut out, mut width) = ("#".to_owned(), 1);
    for word in text.split_whitespace() {
        if width + word.len() >= COLUMNS {
            out += "\n#";
            width = 1;
        }
        out.extend([" ", word]);
        width += 1 + word.len();
    }
    out + "\n"
}
