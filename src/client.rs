//! `larder client` (a single command, a script from standard input, or a prompt) and `larder stats`.

mod complete;
pub(crate) mod connection;
mod execute;
mod format;
mod help;
pub(crate) mod human;
mod options;
pub(crate) mod outcome;
pub(crate) mod paint;
pub(crate) mod progress;
mod prompt;
pub(crate) mod reply;
pub(crate) mod socket;
pub(crate) mod standbys;
mod state;
pub(crate) mod stats;
pub(crate) mod table;

use std::io::{self, BufRead, BufReader, IsTerminal, Write};
use std::process::ExitCode;

use anyhow::Result;

use crate::config::decoded;
use crate::resp::split_words;
use connection::Connection;
use execute::{execute, is_word, style};
use format::Style;
pub(crate) use outcome::exit_code;

pub(crate) use options::{DEFAULT_ADDR, Options};

/// Returns whether a word is the name of a command, of Larder or of the client itself.
pub(crate) fn is_command(word: &str) -> bool {
    let is_own = help::OWN_WORDS.iter().any(|(own, _)| word.eq_ignore_ascii_case(own));
    is_own || help::find(&[word]).is_some()
}

/// Runs the client. The exit code is 1 if a reply was an error.
///
/// # Errors
///
/// The server cannot be reached or refuses the login.
pub(crate) fn start(options: &Options) -> Result<ExitCode> {
    exit_code(run_mode(options))
}

fn run_mode(options: &Options) -> Result<bool> {
    if !options.command.is_empty() {
        one_shot(options)
    } else if io::stdin().is_terminal() {
        prompt::run(options)
    } else {
        script(options)
    }
}

fn one_shot(options: &Options) -> Result<bool> {
    let (args, mut out) = (&options.command, io::stdout().lock());
    if is_word(args, b"help") {
        let words: Vec<_> = args[1..].iter().map(|arg| String::from_utf8_lossy(arg)).collect();
        out.write_all(help::answer(&words).as_bytes())?;
        return Ok(true);
    }
    execute(&mut Connection::open(options)?, args, style(), &mut out)
}

/// Runs commands from standard input, one per line. Replies are printed raw.
fn script(options: &Options) -> Result<bool> {
    let mut connection = Connection::open(options)?;
    let mut out = io::stdout().lock();
    let mut all_good = true;
    for line in BufReader::new(decoded(io::stdin().lock())).split(b'\n') {
        let Some(args) = split_words(&line?) else {
            writeln!(out, "Invalid argument(s)")?;
            all_good = false;
            continue;
        };
        if args.is_empty() {
            continue;
        }
        if is_word(&args, b"exit") || is_word(&args, b"quit") {
            break;
        }
        all_good &= execute(&mut connection, &args, Style::Raw, &mut out)?;
    }
    Ok(all_good)
}
