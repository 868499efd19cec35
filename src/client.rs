//! `larder client` (a single command, a script from standard input, or a prompt) and `larder stats`.

pub mod cluster;
mod complete;
mod connection;
mod format;
mod help;
mod human;
pub mod leave;
mod losses;
mod paint;
mod progress;
mod prompt;
mod quote;
pub mod rebalance;
mod reply;
mod socket;
mod state;
pub mod stats;
mod table;
pub mod voters;

use std::io::{self, BufRead, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};

use crate::config::Misuse;
use connection::Connection;
use format::Style;
use reply::Reply;

/// The options from the command line.
#[derive(Debug, Clone)]
pub struct Options {
    /// `HOST:PORT`, or the path of a Unix socket.
    pub addr: String,
    /// The command to run. If empty, runs a prompt or a script from standard input.
    pub command: Vec<Vec<u8>>,
    /// The user to log in as. Only used with a password.
    pub user: Option<String>,
    /// The password to log in with.
    pub password: Option<String>,
    /// The database to select.
    pub db: u32,
    /// Whether to use RESP3.
    pub resp3: bool,
    /// Timeout for connecting, for logging in, and for the reply to `stats`. Other commands may take any time.
    pub timeout: Duration,
}

/// The default address of a server.
pub(crate) const DEFAULT_ADDR: &str = "127.0.0.1:6379";

/// Separates the address from the command. ADDR is optional; if it is missing, clap stores the first word of the
/// command there (`larder client get k`). `given` is whether that argument was present.
pub fn split_target(
    addr: String,
    given: bool,
    mut command: Vec<Vec<u8>>,
) -> (String, Vec<Vec<u8>>) {
    let is_own = help::OWN_WORDS.iter().any(|(word, _)| addr.eq_ignore_ascii_case(word));
    if given && (is_own || help::find(&[&addr]).is_some()) {
        command.insert(0, addr.into_bytes());
        return (DEFAULT_ADDR.to_owned(), command);
    }
    (addr, command)
}

/// Runs the client. The exit code is 1 if a reply was an error.
///
/// # Errors
///
/// The server cannot be reached or refuses the login.
pub fn run(options: Options) -> Result<ExitCode> {
    exit_code(run_mode(&options))
}

/// Returns the exit code: 1 if the server has replied with an error.
fn exit_code(done: Result<bool>) -> Result<ExitCode> {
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

fn run_mode(options: &Options) -> Result<bool> {
    if !options.command.is_empty() {
        one_shot(options)
    } else if io::stdin().is_terminal() {
        prompt::run(options)
    } else {
        script(options)
    }
}

/// Prints a remark to standard error, which may be closed: `eprintln` would panic then. It may contain text from the
/// server.
fn remark(text: &str) {
    writeln!(io::stderr(), "{}", paint::harmless(text)).ok();
}

/// Returns the output style: for people if standard output is a terminal, else for programs.
fn style() -> Style {
    if io::stdout().is_terminal() { Style::Pretty } else { Style::Raw }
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
    for line in io::stdin().lock().split(b'\n') {
        let Some(args) = quote::split(&line?) else {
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

fn is_word(args: &[Vec<u8>], word: &[u8]) -> bool {
    args.first().is_some_and(|first| first.eq_ignore_ascii_case(word))
}

/// Returns whether a reply confirms the end of a subscription. Each channel named by the request has its own
/// confirmation; in RESP3 these are push messages.
fn is_confirmation(args: &[Vec<u8>], reply: &Reply) -> bool {
    let ends = ["unsubscribe", "punsubscribe", "sunsubscribe"];
    let (Reply::Push(items) | Reply::Array(items)) = reply else { return false };
    let kind = items.first().and_then(Reply::text).unwrap_or_default();
    ends.iter().any(|name| is_word(args, name.as_bytes()) && kind == name.as_bytes())
}

/// Runs a command and prints its reply, or all replies if it is a command with several. Returns false if the server has
/// replied with an error.
fn execute(
    connection: &mut Connection,
    args: &[Vec<u8>],
    style: Style,
    out: &mut dyn Write,
) -> Result<bool> {
    if args.len() == 1 && is_word(args, b"stats") {
        stats::show(connection, out)?;
        return Ok(true);
    }
    connection.send(args)?;
    if !connection.will_answer(args) {
        return Ok(true);
    }
    let for_people = style == Style::Pretty;
    let style = if format::is_text(args) { Style::Text } else { style };
    let goes_on = ["subscribe", "psubscribe", "ssubscribe", "monitor"]
        .iter()
        .any(|name| is_word(args, name.as_bytes()));
    if goes_on && style == Style::Pretty {
        writeln!(out, "Reading messages... (press Ctrl-C to quit)")?;
    }
    let (mut any, mut confirmed) = (false, 0);
    loop {
        let Some(reply) = connection.receive()? else {
            if is_word(args, b"shutdown") {
                return Ok(true);
            }
            // Whoever reads messages must notice that no more will come.
            let when = if any && goes_on { "" } else { " before it answered" };
            bail!("{} closed the connection{when}", connection.addr());
        };
        let text = format::reply(&reply, style);
        if for_people {
            out.write_all(paint::harmless_lines(&text).as_bytes())?;
        } else {
            out.write_all(&text)?;
        }
        out.flush()?;
        if let Some(advice) = connection.advice(&reply) {
            remark(advice);
        }
        any = true;
        let is_last = if is_confirmation(args, &reply) {
            confirmed += 1;
            confirmed + 1 >= args.len()
        } else {
            !goes_on && !matches!(reply, Reply::Push(_))
        };
        if is_last || reply.is_error() {
            connection.note(args, &reply);
            return Ok(!reply.is_error());
        }
    }
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_in_any_case() {
        assert!(is_word(&[b"Stats".to_vec()], b"stats"));
        assert!(!is_word(&[b"get".to_vec(), b"stats".to_vec()], b"stats"));
        assert!(!is_word(&[], b"stats"));
    }

    #[test]
    fn the_address_may_be_left_out() {
        let split = |addr: &str, given, command: &[&str]| {
            let command = command.iter().map(|word| word.as_bytes().to_vec()).collect();
            let (addr, command) = split_target(addr.to_owned(), given, command);
            format!("{addr} {}", command.join(&b' ').escape_ascii())
        };
        assert_eq!(split("h:1", true, &["get", "k"]), "h:1 get k");
        assert_eq!(split("h:1", false, &[]), "h:1 ");
        assert_eq!(split("GET", true, &["k"]), "127.0.0.1:6379 GET k");
        assert_eq!(split("stats", true, &[]), "127.0.0.1:6379 stats");
        assert_eq!(split("localhost", true, &["get", "k"]), "localhost get k");
    }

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
