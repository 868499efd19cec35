//! Directives on the command line, as redis-server takes them: `--save 60 1`, `--lazyfree-lazy-eviction yes`. What clap can
//! parse stays a flag. The rest becomes lines that follow those of the configuration file.

use super::directives::{is_of_redis, name_of};
use crate::cli::variables::{self, DIRECTIVE};
use crate::config::file::canonical;
use crate::config::port_of;
use crate::resp::quote;
use clap::{Arg, ArgAction, Command};
use std::ffi::OsString;

pub(in crate::cli) fn directive_flag() -> Arg {
    Arg::new(DIRECTIVE).long(DIRECTIVE).action(ArgAction::Append).hide(true)
}

/// Returns a directive as a line of a file.
pub(super) fn line_of<'a>(name: &str, values: impl IntoIterator<Item = &'a [u8]>) -> String {
    let mut line = name.as_bytes().to_vec();
    for value in values {
        line.push(b' ');
        quote(&mut line, value);
    }
    String::from_utf8_lossy(&line).into_owned()
}

/// A flag with its values.
struct Group<'a> {
    name: String,
    /// Its definition, if it is spelled as clap knows it.
    arg: Option<&'a Arg>,
    values: Vec<OsString>,
    words: Vec<OsString>,
}

fn takes_value(arg: &Arg) -> bool {
    arg.get_action().takes_values() && !arg.is_require_equals_set()
}

/// Splits the arguments of a role into flags, and the other words.
fn groups<'a>(role: &'a Command, words: &[OsString]) -> (Vec<Group<'a>>, Vec<OsString>) {
    let (mut groups, mut others): (Vec<Group<'a>>, _) = (Vec::new(), Vec::new());
    let (mut is_open, mut needs_value) = (false, false);
    for word in words {
        let text = word.to_string_lossy();
        let is_value = std::mem::take(&mut needs_value);
        if let Some(flag) = text.strip_prefix("--").filter(|_| !is_value) {
            let (name, rest) = flag.split_at(flag.find(['=', ' ']).unwrap_or(flag.len()));
            let is_named = |arg: &&Arg| {
                arg.get_long() == Some(name)
                    || arg.get_all_aliases().is_some_and(|all| all.contains(&name))
            };
            let arg = role.get_arguments().find(is_named).filter(|_| !rest.starts_with(' '));
            let values = match rest.strip_prefix('=') {
                Some(value) => vec![value.into()],
                None => rest.split_whitespace().map(OsString::from).collect(),
            };
            is_open = rest.is_empty() && !["", "help"].contains(&name);
            // Redis takes `--save` without rules.
            needs_value = is_open && name != "save" && arg.is_some_and(takes_value);
            groups.push(Group { name: name.to_owned(), arg, values, words: vec![word.clone()] });
            continue;
        }
        // ADDR may follow a flag.
        let is_addr = |group: &Group<'_>| {
            let is_full = !group.values.is_empty() || group.arg.is_some_and(|it| !takes_value(it));
            is_full && role.get_name() == "node" && port_of(&text).is_some()
        };
        match groups.last_mut().filter(|it| is_value || is_open && text != "-h" && !is_addr(it)) {
            Some(group) => {
                group.values.push(word.clone());
                group.words.push(word.clone());
            }
            None => {
                is_open = false;
                others.push(word.clone());
            }
        }
    }
    (groups, others)
}

/// Returns the command line with a hidden flag for each such directive.
pub(super) fn lift_directives(larder: &Command, line: Vec<OsString>) -> Vec<OsString> {
    let role = line.get(1).and_then(|name| larder.find_subcommand(name));
    let role = role.filter(|role| role.get_arguments().any(|arg| arg.get_id() == DIRECTIVE));
    let Some(role) = role.filter(|_| !line.iter().any(|word| word == "--")) else { return line };
    let (groups, others) = groups(role, &line[2..]);
    let count = |name: &str| groups.iter().filter(|it| canonical(&it.name) == name).count();
    let is_set =
        |name: &str| count(name) > 0 || std::env::var_os(variables::name_of(name)).is_some();
    let is_lifted = |Group { name, arg, values, words }: &Group<'_>| {
        let Some(arg) = arg else {
            let is_other_name = role.get_arguments().any(|it| name_of(it) == canonical(name));
            return is_of_redis(&canonical(name)) || is_other_name && name != "host";
        };
        let first = values.first().map(|value| value.to_string_lossy()).unwrap_or_default();
        let is_repeated =
            count(&name_of(arg)) > 1 && !matches!(arg.get_action(), ArgAction::Append);
        match name.as_str() {
            "config" => false,
            _ if is_repeated || words.len() > 1 + usize::from(takes_value(arg)) => true,
            "dir" => true,
            "bind" => first.contains([' ', '*']) || first.starts_with('-'),
            "port" => first == "0" && count("unixsocket") > 0 && role.get_name() == "server",
            // As in a file, these need no directory.
            "save" | "appendonly" => {
                values.is_empty() || others.is_empty() && !is_set("snapshot-dir")
            }
            _ => false,
        }
    };
    let (lifted, kept): (Vec<_>, Vec<_>) = groups.iter().partition(|group| is_lifted(group));
    let lacks_addr = others.is_empty() && !["bind", "port", "config"].into_iter().any(is_set);
    if lifted.is_empty() && (!lacks_addr || groups.is_empty()) {
        return line;
    }
    let bytes = |group: &&Group<'_>| -> Vec<Vec<u8>> {
        group.values.iter().map(|value| value.as_encoded_bytes().to_vec()).collect()
    };
    let (hosts, rest): (Vec<_>, Vec<_>) = lifted.into_iter().partition(|it| it.name == "bind");
    let hosts = (!hosts.is_empty()).then(|| ("bind", hosts.iter().flat_map(bytes).collect()));
    let all = rest.iter().map(|group| (group.name.as_str(), bytes(group))).chain(hosts);
    let lines = all.map(|(name, values)| match (name, values.is_empty()) {
        ("save", true) => line_of(name, [&b""[..]]),
        _ => line_of(name, values.iter().map(Vec::as_slice)),
    });
    // Even an empty one gives a node the address of Redis.
    let flags = lines.chain([String::new()]).map(|line| format!("--{DIRECTIVE}={line}").into());
    let kept = kept.into_iter().flat_map(|group| group.words.clone());
    line[..2].iter().cloned().chain(others.iter().cloned()).chain(flags).chain(kept).collect()
}
