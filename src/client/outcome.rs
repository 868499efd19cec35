//! Exit codes, and remarks on standard error.

use super::paint;
use crate::config::Misuse;
use anyhow::{Result, anyhow};
use std::io::{self, Write};
use std::process::ExitCode;

/// Returns the exit code: 1 if the server has replied with an error.
pub(crate) fn exit_code(done: Result<bool>) -> Result<ExitCode> {
    match done {
        Ok(true) => Ok(ExitCode::SUCCESS),
        Ok(false) => Ok(ExitCode::FAILURE),
        // The reader has closed the pipe, as in `larder client ... | head`.
        Err(error) if is_broken_pipe(&error) => Ok(ExitCode::SUCCESS),
        // The message may contain text from the server.
        Err(error) => {
            let text = paint::harmless(&format!("{error:#}"));
            Err(if error.is::<Misuse>() { Misuse(text).into() } else { anyhow!(text) })
        }
    }
}

/// Prints a remark to standard error, which may be closed: `eprintln` would panic then. It may contain text from the
/// server.
pub(crate) fn remark(text: &str) {
    writeln!(io::stderr(), "{}", paint::harmless(text)).ok();
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_cannot_control_the_terminal() {
        let error = exit_code(Err(anyhow!("ERR \x1b[2J").context("h:1\u{9b}2J"))).unwrap_err();
        assert_eq!(format!("{error:#}"), "h:1·2J: ERR ·[2J");
    }

    #[test]
    fn only_the_output_may_end_early() {
        assert!(is_broken_pipe(&io::Error::from(io::ErrorKind::BrokenPipe).into()));
        assert!(!is_broken_pipe(&anyhow::anyhow!("the server closed the connection")));
    }
}
