//! Settles two things about a command line that clap cannot: whether `-h` asks for help or names a host, and whether a
//! word like `-p` is a flag of `client` or an argument of the command that it sends.

use super::{target, variables};
use clap::Command;
use clap::error::{ContextKind, Error, ErrorKind, Result};
use std::ffi::OsString;

/// Returns the line with `--host` for each `-h` that names a host, and with `--` before arguments that look like flags.
pub(super) fn disambiguate(command: &Command, mut line: Vec<OsString>) -> Result<Vec<OsString>> {
    let parse = |words: &[OsString]| variables::parse(command.clone(), words);
    for at in 1..line.len() {
        let word = line[at].to_string_lossy().into_owned();
        if word == "--" || is_help_of_group(command, &line, at) {
            break;
        }
        let has_port = line.iter().any(|word| word == "-p");
        let host = as_host(&word, line.get(at + 1), has_port);
        if word.starts_with('-')
            && let Ok(before) = parse(&line[..at])
            && let Some(("client", before)) = before.subcommand()
        {
            // From the second argument on, clap looks for no flags.
            if before.contains_id("command") {
                break;
            }
            // With the flags of redis-cli, as there, nothing after the command is a flag.
            let is_argument =
                host.is_some() || only_precedes_command(&word) || target::has_server_flag(before);
            if is_argument && target::begins_with_command(before) {
                line.insert(at, "--".into());
                break;
            }
        }
        // Otherwise the word is the value of another flag.
        if let Some(host) = host
            && parse(&line[..=at]).is_err_and(|error| error.kind() == ErrorKind::DisplayHelp)
        {
            line[at] = host.into();
            if parse(&line[..=at]).is_err_and(|error| lacks_host(&error)) {
                let text = "-h HOST belongs after the name of a client command, as in `larder cluster status -h \
                            HOST`; servers take --bind HOST, and -h alone shows help\n";
                return Err(Error::raw(ErrorKind::UnknownArgument, text).with_cmd(command));
            }
        }
    }
    Ok(line)
}

/// Returns whether a word is `-h` among nothing but names of commands, as in `larder -h cluster status`.
fn is_help_of_group(command: &Command, line: &[OsString], at: usize) -> bool {
    let mut others = line[1..at].iter().chain(&line[at + 1..]);
    line[at] == "-h" && others.try_fold(command, Command::find_subcommand).is_some()
}

/// Returns the long form of a word if it is `-h` with a host.
fn as_host(word: &str, next: Option<&OsString>, has_port: bool) -> Option<String> {
    match word.strip_prefix("-h")? {
        // A health check with `-h $HOST` and `-p 7000` must not pass because the variable is empty.
        "" if has_port => Some("--host".to_owned()),
        "" => {
            let next = next?.to_string_lossy();
            (!next.starts_with('-')).then(|| "--host".to_owned())
        }
        host => (host.len() > 1 && word != "-help")
            .then(|| format!("--host={}", host.trim_start_matches('='))),
    }
}

/// Returns whether a word may be a flag that `client` takes only before the command: `larder client get -p` reads a key.
fn only_precedes_command(word: &str) -> bool {
    match word.strip_prefix("--") {
        Some(long) => {
            let name = long.split('=').next();
            matches!(name, Some("host" | "port" | "url" | "password-file"))
                || super::tls::flags().iter().any(|flag| flag.get_long() == name)
        }
        None => word.starts_with('-') && word.contains(['p', 'u']),
    }
}

/// Returns whether the error is that of a command without `--host`.
fn lacks_host(error: &Error) -> bool {
    error.kind() == ErrorKind::UnknownArgument
        && error.get(ContextKind::InvalidArg).is_some_and(|arg| arg.to_string() == "--host")
}
