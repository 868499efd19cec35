//! The prompt: line editing, a history without secrets, and local commands.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::Result;
use rustyline::error::ReadlineError;
use rustyline::history::FileHistory;
use rustyline::{CompletionType, Config, Editor};

use super::complete::EditorHelper;
use super::connection::Connection;
use super::execute::{execute, is_word, style};
use super::{Options, help, paint};
use crate::resp::split_words;

/// Reads and runs commands until the user leaves.
pub(super) fn run(options: &Options) -> Result<bool> {
    let mut connection = Connection::open(options)?;
    let mut editor = editor(paint::may_colour())?;
    let history = history_path();
    if let Some(path) = &history {
        // Ignore errors: there is no history before the first use.
        editor.load_history(path).unwrap_or_default();
    }
    loop {
        let prompt = prompt_text(&connection);
        let columns = editor.dimensions().map_or(80, |(columns, _)| usize::from(columns));
        if let Some(guide) = editor.helper_mut() {
            guide.columns = columns.saturating_sub(prompt.len() + 1);
        }
        let line = match editor.readline(&prompt) {
            Ok(line) => line,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(true),
            Err(error) => return Err(error.into()),
        };
        for line in commands(&line) {
            if !is_secret(line) {
                editor.add_history_entry(line)?;
                if let Some(path) = &history {
                    // Continue even if the history cannot be written.
                    editor.append_history(path).unwrap_or_default();
                }
            }
            if !answer(&mut connection, line)? {
                return Ok(true);
            }
        }
    }
}

fn editor(hints: bool) -> Result<Editor<EditorHelper, FileHistory>> {
    let config = Config::builder()
        .completion_type(CompletionType::List)
        .max_history_size(1000)?
        .history_ignore_dups(true)?
        .build();
    let mut editor = Editor::with_config(config)?;
    editor.set_helper(Some(EditorHelper { columns: 80, hints }));
    Ok(editor)
}

/// Executes one line. Returns false if it was the last one.
fn answer(connection: &mut Connection, line: &str) -> Result<bool> {
    let mut out = io::stdout().lock();
    let Some(args) = split_words(line.as_bytes()) else {
        let unrun = ": a quote is not closed, so neither this line nor the next ones were run";
        writeln!(
            out,
            "Invalid argument(s){}",
            if line.contains(['\n', '\r']) { unrun } else { "" }
        )?;
        return Ok(true);
    };
    if is_word(&args, b"exit") || is_word(&args, b"quit") {
        return Ok(false);
    }
    if is_word(&args, b"help") || is_word(&args, b"?") {
        let words: Vec<_> = args[1..].iter().map(|word| String::from_utf8_lossy(word)).collect();
        out.write_all(help::answer(&words).as_bytes())?;
        return Ok(true);
    }
    if let Err(error) = execute(connection, &args, style(), &mut out) {
        if error.is::<io::Error>() {
            return Err(error);
        }
        writeln!(out, "{}", paint::harmless(&format!("{error:#}")))?;
    }
    Ok(true)
}

fn prompt_text(connection: &Connection) -> String {
    if !connection.is_open() {
        return "not connected> ".to_owned();
    }
    let db = match connection.db() {
        0 => String::new(),
        db => format!("[{db}]"),
    };
    let transaction = if connection.in_transaction() { "(TX)" } else { "" };
    format!("{}{db}{transaction}> ", connection.addr())
}

/// Returns the path of the history: `LARDER_HISTFILE` if set, where an empty value disables the history, else a file in
/// the home directory.
fn history_path() -> Option<PathBuf> {
    match std::env::var_os("LARDER_HISTFILE") {
        Some(path) if path.is_empty() => None,
        Some(path) => Some(path.into()),
        None => std::env::home_dir().map(|home| home.join(".larder_history")),
    }
}

/// Returns whether the line contains a password, even if it is not a valid command. Such lines are not saved.
fn is_secret(line: &str) -> bool {
    let words: Vec<String> = line
        .to_lowercase()
        .split_whitespace()
        .map(|word| word.trim_matches(['"', '\'']).to_owned())
        .collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["auth", ..] | ["acl", "setuser", ..] => true,
        ["hello" | "migrate", rest @ ..] => rest.iter().any(|w| matches!(*w, "auth" | "auth2")),
        ["config", "set", rest @ ..] => {
            rest.iter().any(|word| matches!(*word, "requirepass" | "masterauth" | "masteruser"))
        }
        _ => false,
    }
}

/// Returns the commands in what was typed or pasted: one for each line, except that a quote may go on in the next. If
/// one is never closed, all that follows is one invalid command.
fn commands(text: &str) -> Vec<&str> {
    let (mut commands, mut start) = (Vec::new(), 0);
    for (end, _) in text.match_indices(['\n', '\r']) {
        if split_words(&text.as_bytes()[start..end]).is_some() {
            commands.push(&text[start..end]);
            start = end + 1;
        }
    }
    commands.push(&text[start..]);
    commands.into_iter().map(str::trim).filter(|line| !line.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_with_secrets() {
        for line in [
            "auth pass",
            " AUTH user pass",
            "\"auth\" 'pass",
            "hello 3 auth default pass",
            "HELLO 3 SETNAME x AUTH default pass",
            "config set requirepass x",
            "CONFIG SET maxmemory 1gb RequirePass x",
            "acl setuser bob >pass",
        ] {
            assert!(is_secret(line), "{line}");
        }
        for line in ["get auth", "hello 3", "config get requirepass", "set auth 1", ""] {
            assert!(!is_secret(line), "{line}");
        }
    }
}
