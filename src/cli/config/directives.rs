//! What each directive means. No error shows a value or an unknown name: it may be a password in the wrong place.

use super::redis;
use crate::acl;
use crate::cli::options::has_name_of_redis_server;
use crate::cli::values::{boolean, of_param};
use crate::cli::variables::{DIRECTIVE, distance};
use crate::command;
use crate::config::file::{Content, Directive, canonical};
use crate::config::{Access, Effect, Kind, PARAMS, Param, Scope, Trait};
use crate::config::{find, join_address, port_of, split_addresses};
use crate::extensions::replaces_module;
use crate::resp::renames::{Name, Renames};
use crate::spec::is_foreign;
use crate::store::{DATABASES, DATABASES_MAX};
use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use clap::{Arg, Command};
use std::collections::{BTreeMap, BTreeSet};
use std::net::UdpSocket;

/// Maximum number of mistakes that are reported together.
const MISTAKES_MAX: usize = 10;
const HOSTS_MAX: usize = 16;
/// Directives that are neither flags nor parameters.
const OTHERS: [&str; 3] = ["include", "rename-command", "user"];

/// The meaning of a file, before flags and variables are applied.
#[derive(Default)]
pub(super) struct Meaning {
    pub(super) content: Content,
    /// The last line of each directive.
    pub(super) places: BTreeMap<String, String>,
    pub(super) without_effect: BTreeSet<String>,
    /// Whether `supervised` says that systemd waits for this very process.
    is_supervised: bool,
}

/// Returns the directive that stands for an argument.
pub(super) fn name_of(arg: &Arg) -> String {
    canonical(arg.get_long().unwrap_or(arg.get_id().as_str()))
}

/// Returns whether a name is a directive that no role has as a flag.
pub(super) fn is_of_redis(name: &str) -> bool {
    let mut others = redis::WITHOUT_EFFECT.split(' ').chain(redis::REFUSED.map(|(name, ..)| name));
    find(name.as_bytes()).is_some_and(|param| !param.is_flag())
        || OTHERS.contains(&name)
        || others.any(|it| it == name)
}

/// Interprets a file for a role. `known` has the flags of all roles.
pub(super) fn interpret(
    role: &Command,
    mut known: BTreeSet<&str>,
    directives: &[Directive],
) -> Result<Meaning> {
    known.extend(PARAMS.iter().map(|param| param.name).chain(OTHERS));
    known.extend(redis::WITHOUT_EFFECT.split(' ').chain(redis::REFUSED.map(|(name, ..)| name)));
    known.retain(|name| !["config", DIRECTIVE].contains(name));
    let args: BTreeMap<_, _> = role.get_arguments().map(|arg| (name_of(arg), arg)).collect();
    let last: BTreeMap<_, _> = directives.iter().map(|line| (&line.name, &line.place)).collect();
    let mut meaning = Meaning::default();
    let mut add = |directive: &Directive| -> Result<()> {
        let Directive { name, place, .. } = directive;
        ensure!(known.contains(name.as_str()), "{place}: {}", unknown(name, &known));
        let added = match redis::REFUSED.iter().find(|(refused, ..)| *refused == name.as_str()) {
            // A file may include that of Redis, and then turn this off.
            Some(_) if name != "loadmodule" && last[name] != place => Ok(()),
            Some(_)
                if name == "loadmodule"
                    && directive.list().is_ok_and(|it| replaces_module(&it)) =>
            {
                Ok(())
            }
            Some(&(_, harmless, remedy)) => directive.list().and_then(|value| {
                ensure!(
                    value.eq_ignore_ascii_case(harmless) || boolean(&value) == harmless,
                    remedy
                );
                Ok(())
            }),
            None => meaning.add(directive, args.get(name).copied(), role.get_name()),
        };
        added.with_context(|| format!("{place}: {name}"))
    };
    let mistakes = directives.iter().filter_map(|directive| add(directive).err());
    let mistakes: Vec<_> = mistakes.take(MISTAKES_MAX).map(|error| format!("{error:#}")).collect();
    ensure!(mistakes.is_empty(), mistakes.join("\n"));
    if meaning.is_supervised {
        meaning.content.values.remove("daemonize");
    }
    Ok(meaning)
}

fn unknown(name: &str, known: &BTreeSet<&str>) -> String {
    let start = name.split(['=', ':']).next().unwrap_or_default().trim_start_matches('-');
    let alike = known.iter().filter(|other| other.len().abs_diff(start.len()) <= 2);
    match alike.map(|other| (distance(other, start), other)).min() {
        Some((0, meant)) => format!("write `{meant} VALUE`, with nothing but a space in between"),
        Some((1..=2, meant)) => format!("unknown directive; did you mean {meant}?"),
        _ => "unknown directive: remove it; `larder config default ROLE` lists those of Larder"
            .into(),
    }
}

impl Meaning {
    /// Adds a directive. `arg` is its flag, if the role has one.
    fn add(&mut self, directive: &Directive, arg: Option<&Arg>, role: &str) -> Result<()> {
        let Directive { name, place, words, .. } = directive;
        // In Redis, this one means nothing without `cluster-enabled`, and its default is refused by CONFIG SET here.
        let param = find(name.as_bytes()).filter(|_| name != "cluster-require-full-coverage");
        let value = match (name.as_str(), param, arg) {
            ("user", ..) => {
                self.content.users.push(acl::Line { place: place.clone(), words: words.clone() });
                return Ok(());
            }
            ("rename-command", ..) => match rename(&mut self.content.renames, words)? {
                Some(command) => format!("{command} \"{}\"", words[1].escape_ascii()),
                None => return Ok(()),
            },
            ("bind", ..) => hosts(&directive.list()?)?,
            // A server has default ports.
            ("join" | "cluster-announce", ..) if role == "server" => {
                split_addresses(&directive.list()?).join(" ")
            }
            ("dir", ..) => directive.single()?,
            ("join", ..) => addresses(&directive.list()?, 1)?,
            ("nodes", ..) if role == "coordinator" => addresses(&directive.list()?, 1)?,
            ("metrics", ..) if directive.single()? == "no" => "no".to_owned(),
            ("metrics" | "cluster-addr" | "cluster-announce", ..) => {
                addresses(&directive.single()?, 0)?
            }
            ("databases", ..) => {
                let count = directive.single()?.parse::<usize>().ok().filter(|&count| count > 0);
                let count = count.context("expected a number from 1 on")?;
                let has = count.clamp(DATABASES, DATABASES_MAX);
                if has != count {
                    self.content.remarks.push(format!("There are {has} databases, not {count}."));
                }
                has.to_string()
            }
            // Units and containers that run `larder` rely on the foreground, whatever their file says.
            ("daemonize", Some(param), _) if has_name_of_redis_server() => {
                of_parameter(param, directive)?
            }
            (_, _, Some(arg)) if !param.is_some_and(Param::is_flag) => {
                of_flag(arg, &directive.single()?)?
            }
            (_, Some(param), _) => {
                let value = of_parameter(param, directive)?;
                let is_foreign = matches!(
                    (role, param.scope),
                    ("node", Scope::Coordinator) | ("coordinator", Scope::Node)
                );
                // Systemd is notified whenever it listens.
                if name == "supervised" {
                    self.is_supervised = !value.eq_ignore_ascii_case("no")
                        && std::env::var_os("NOTIFY_SOCKET").is_some();
                    return Ok(());
                }
                let is_idle = matches!(param.effect, Effect::None(_)) || name == "io-threads";
                if is_foreign || is_idle {
                    self.without_effect.insert(match name.as_str() {
                        "daemonize" => "daemonize (it stays in the foreground)".to_owned(),
                        "io-threads" => "io-threads (see workers)".to_owned(),
                        _ => name.clone(),
                    });
                }
                // CONFIG GET shows what is true of those that cannot change.
                if is_foreign || is_idle && param.access == Access::Fixed {
                    return Ok(());
                }
                value
            }
            _ => {
                self.without_effect.insert(name.clone());
                return Ok(());
            }
        };
        let adds_up = matches!(
            name.as_str(),
            "save" | "client-output-buffer-limit" | "rename-command" | "join"
        ) || find(name.as_bytes()).is_some_and(|param| param.has(Trait::AddsUp))
            || name == "nodes" && role == "coordinator";
        let all = self.content.values.entry(name.clone()).or_default();
        if adds_up && !value.is_empty() && !all.is_empty() {
            all.extend([" ", value.as_str()]);
        } else {
            *all = value;
        }
        self.places.insert(name.clone(), place.clone());
        Ok(())
    }
}

fn of_parameter(param: &Param, directive: &Directive) -> Result<String> {
    let is_list = !matches!(param.kind, Kind::Text | Kind::Secret | Kind::Separator)
        || matches!(param.name, "ignore-warnings" | "sentinel-master-name" | "tls-protocols");
    let text = if is_list { directive.list() } else { directive.single() }?;
    ensure!(!(is_list && text.starts_with('=')), "write the value without `=`");
    of_param(param, &text).map_err(|reason| match param.effect {
        Effect::Refused(_) => anyhow!("{reason}: remove the line"),
        _ => Error::msg(reason),
    })
}

/// Checks the value of a flag that is no parameter.
fn of_flag(arg: &Arg, text: &str) -> Result<String> {
    if !arg.get_action().takes_values() {
        return match boolean(text).as_str() {
            "yes" => Ok("true".to_owned()),
            "no" => Ok(String::new()),
            _ => bail!("expected yes or no"),
        };
    }
    let choices = arg.get_possible_values();
    let choices: Vec<&str> = choices.iter().map(|choice| choice.get_name()).collect();
    if !choices.is_empty() {
        // The default of Valkey's `log-format`.
        let text = text.to_ascii_lowercase().replace("legacy", "text");
        ensure!(choices.contains(&text.as_str()), "expected one of {}", choices.join(", "));
        return Ok(text);
    }
    ensure!(!text.is_empty(), "give a value, or remove the line");
    let alone =
        Command::new("").arg(Arg::new("value").value_parser(arg.get_value_parser().clone()));
    match alone.try_get_matches_from(["", "--", text]) {
        Ok(_) => Ok(text.to_owned()),
        Err(error) => match std::error::Error::source(&error) {
            Some(reason) => bail!("expected a number: {reason}"),
            None => bail!("the value is invalid: see --help"),
        },
    }
}

fn addresses(list: &str, least_port: u16) -> Result<String> {
    let all = split_addresses(list);
    let are_valid = all.iter().all(|addr| port_of(addr) >= Some(least_port));
    ensure!(are_valid, "write an address as HOST:PORT, for instance 127.0.0.1:5000");
    Ok(all.join(" "))
}

/// Returns the hosts of `bind`, without the optional ones that this machine does not have.
fn hosts(list: &str) -> Result<String> {
    let (words, mut hosts) = (split_addresses(list), Vec::new());
    ensure!(words.len() <= HOSTS_MAX, "give {HOSTS_MAX} addresses at most");
    for word in &words {
        let host = match word.strip_prefix('-').unwrap_or(word) {
            "*" => "0.0.0.0",
            "::*" => "::",
            "=" => bail!("write the value without `=`"),
            host => host,
        };
        let addr = join_address(host, 0)?;
        if !hosts.contains(&host) && (!word.starts_with('-') || UdpSocket::bind(addr).is_ok()) {
            hosts.push(host);
        }
    }
    ensure!(!hosts.is_empty(), "give an address that this machine has; `port 0` turns TCP off");
    Ok(hosts.join(" "))
}

/// Applies a line of `rename-command` to the names that earlier lines have left. Returns the command, if Larder has it.
fn rename(renames: &mut Renames, words: &[Vec<u8>]) -> Result<Option<&'static str>> {
    let [old, new] = words else {
        bail!("write `rename-command COMMAND NAME`, with \"\" as the name to remove the command")
    };
    let original = |name: &[u8]| command::find(name).map(|found| found.row.name);
    let called = |name: &[u8]| match renames.resolve(name) {
        Name::Unchanged => original(name),
        Name::Hidden => None,
        Name::Of(command) => Some(command),
    };
    // Two included files may remove the same command.
    let Some(command) = called(old).or(original(old).filter(|_| new.is_empty())) else {
        // A misspelled name would leave the command open.
        let old = String::from_utf8_lossy(old).to_ascii_lowercase();
        let is_known = is_foreign(&old) && !old.contains('|');
        ensure!(is_known, "there is no such command: correct its name, or remove the line");
        return Ok(None);
    };
    ensure!(
        called(new).is_none_or(|other| other == command),
        "another command has the new name: choose a different one"
    );
    renames.set(command, new);
    Ok(Some(command))
}
