//! Runs one command and prints its replies.

use super::connection::Connection;
use super::format::{self, Style};
use super::outcome::remark;
use super::reply::Reply;
use super::{paint, stats};
use anyhow::{Result, bail};
use std::io::{self, IsTerminal, Write};

/// Runs a command and prints its reply, or all replies if it is a command with several. Returns false if the server has
/// replied with an error.
pub(super) fn execute(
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
    let continues = ["subscribe", "psubscribe", "ssubscribe", "monitor"]
        .iter()
        .any(|name| is_word(args, name.as_bytes()));
    if continues && style == Style::Pretty {
        writeln!(out, "Reading messages... (press Ctrl-C to quit)")?;
    }
    let (mut any, mut confirmed) = (false, 0);
    loop {
        let Some(reply) = connection.receive()? else {
            if is_word(args, b"shutdown") {
                return Ok(true);
            }
            // Whoever reads messages must notice that no more will come.
            let when = if any && continues { "" } else { " before it answered" };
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
            !continues && !matches!(reply, Reply::Push(_))
        };
        if is_last || reply.is_error() {
            connection.note(args, &reply);
            return Ok(!reply.is_error());
        }
    }
}

/// Returns the output style: for people if standard output is a terminal, else for programs.
pub(super) fn style() -> Style {
    if io::stdout().is_terminal() { Style::Pretty } else { Style::Raw }
}

pub(super) fn is_word(args: &[Vec<u8>], word: &[u8]) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_in_any_case() {
        assert!(is_word(&[b"Stats".to_vec()], b"stats"));
        assert!(!is_word(&[b"get".to_vec(), b"stats".to_vec()], b"stats"));
        assert!(!is_word(&[], b"stats"));
    }
}
