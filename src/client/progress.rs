//! Shows how far keys have been copied.

use super::paint::{self, Line, Style};
use crate::logging::print_line;
use std::io::{self, IsTerminal, Write};

/// Width of the bar, in columns.
const BAR_WIDTH: usize = 25;

/// On a terminal, a bar that is redrawn in place; otherwise a line for each change.
pub(crate) struct Progress {
    /// What follows the percentage.
    text: &'static str,
    is_terminal: bool,
    /// Standard output has something else, so it uses standard error.
    is_aside: bool,
    /// The cursor is at the end of the bar.
    is_drawn: bool,
}

impl Progress {
    pub(crate) fn new(text: &'static str) -> Self {
        let is_terminal = io::stdout().is_terminal() && !paint::is_dumb();
        Progress { text, is_terminal, is_aside: false, is_drawn: false }
    }

    pub(crate) fn aside(text: &'static str) -> Self {
        Progress { text, is_terminal: false, is_aside: true, is_drawn: false }
    }

    /// Shows a new percentage.
    pub(crate) fn show(&mut self, percent: u8) {
        self.show_status(Some((percent.into(), 100)), self.text);
    }

    /// Shows a text, after what is done of a whole if that is known.
    pub(crate) fn show_status(&mut self, share: Option<(u64, u64)>, text: &str) {
        let percent = share.map(|(done, whole)| (done.saturating_mul(100) / whole.max(1)).min(100));
        let text = percent.map_or_else(|| text.to_owned(), |percent| format!("{percent} % {text}"));
        if !self.is_terminal {
            return self.print(&text);
        }
        let bar = |percent| {
            Line::default().bar(percent as f64 / 100.0, BAR_WIDTH).add(Style::Plain, "  ")
        };
        let line = percent.map_or_else(Line::default, bar).add(Style::Plain, &text);
        self.is_drawn = draw(&line.paint(false));
    }

    /// Prints another line in place of the bar.
    pub(crate) fn print(&mut self, line: &str) {
        self.erase();
        if self.is_aside { drop(writeln!(io::stderr(), "{line}")) } else { print_line(line) }
    }

    /// Erases the bar. Copying often ends between two reports, so it would stay below 100 %.
    fn erase(&mut self) {
        if std::mem::take(&mut self.is_drawn) {
            draw("");
        }
    }
}

/// Replaces the current line of the terminal. Returns whether that has worked.
fn draw(line: &str) -> bool {
    let mut out = io::stdout().lock();
    write!(out, "\r{line}\x1b[K").and_then(|()| out.flush()).is_ok()
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.erase();
    }
}
