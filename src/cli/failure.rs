//! Reports why the process ends: as text, or as a line of the log if the log is JSON.

use crate::config::Misuse;
use crate::logging;
use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

/// Exit code for invalid usage, the same as clap's.
const USAGE: u8 = 2;

/// Reports an error that ends the process.
pub fn failed(error: &anyhow::Error) -> ExitCode {
    if logging::is_json() {
        // Even `--log-level nothing` must not hide why a server does not start.
        logging::set_level(logging::number_of("error"));
        tracing::error!("{error:#}");
    } else {
        // Standard error may be closed, too.
        writeln!(std::io::stderr(), "larder: {error:#}").ok();
    }
    if error.is::<Misuse>() { ExitCode::from(USAGE) } else { ExitCode::FAILURE }
}

/// Ends the process with a message of clap: an error on the command line, or the requested help.
pub fn refused(error: &clap::Error) -> ExitCode {
    let variable = std::env::var_os("LARDER_LOG_FORMAT");
    if error.use_stderr()
        && is_json(super::redis_server::command_line().into_iter().skip(1), variable)
        && logging::init("error", "json").is_ok()
    {
        let text = error.render().to_string();
        tracing::error!("{}", text.trim_start_matches("error: ").trim_end());
    } else {
        // The stream may be closed, too.
        error.print().ok();
    }
    if error.use_stderr() { ExitCode::from(USAGE) } else { ExitCode::SUCCESS }
}

/// Returns whether these arguments and the variable request a server with JSON logs. They may be invalid otherwise.
fn is_json(args: impl Iterator<Item = OsString>, variable: Option<OsString>) -> bool {
    let mut args = args.map(|arg| arg.to_string_lossy().into_owned());
    if !args.next().is_some_and(|role| ["server", "up", "node", "coordinator"].contains(&&*role)) {
        return false;
    }
    let mut format = variable.map(|value| value.to_string_lossy().into_owned());
    while let Some(arg) = args.next() {
        match arg.strip_prefix("--log-format") {
            Some("") => format = args.next(),
            Some(value) if value.starts_with('=') => format = Some(value[1..].to_owned()),
            _ => {}
        }
    }
    format.as_deref() == Some("json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_found_though_other_arguments_are_wrong() {
        let is = |line: &str, variable: Option<&str>| {
            is_json(line.split(' ').map(OsString::from), variable.map(OsString::from))
        };
        for line in [
            "node 127.0.0.1:0 --log-format json --nosuch",
            "up --log-format=json --nodes 0",
            "coordinator --log-format text --log-format json",
        ] {
            assert!(is(line, None), "{line}");
        }
        assert!(is("node --nosuch", Some("json")));
        for (line, variable) in [
            ("node --log-format", None),
            ("node --log-format text", Some("json")),
            ("node --log-format xml", None),
            ("client --log-format json", Some("json")),
            ("", Some("json")),
        ] {
            assert!(!is(line, variable), "{line}");
        }
    }
}
