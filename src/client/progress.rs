//! Shows how far the keys of moving slots have been copied.

use super::paint::{self, Line, Style};
use crate::logging::print_line;
use std::io::{self, IsTerminal, Write};

/// Width of the bar, in columns.
const BAR_WIDTH: usize = 25;

/// On a terminal, a bar that is redrawn in place; otherwise a line for each change.
pub(super) struct Progress {
    /// What follows the percentage.
    text: &'static str,
    is_terminal: bool,
    /// The cursor is at the end of the bar.
    is_drawn: bool,
}

impl Progress {
    pub(super) fn new(text: &'static str) -> Self {
        let is_terminal = io::stdout().is_terminal() && !paint::is_dumb();
        Progress { text, is_terminal, is_drawn: false }
    }

    /// Shows a new percentage.
    pub(super) fn show(&mut self, percent: u8) {
        let text = format!("{percent} % {}", self.text);
        if !self.is_terminal {
            return print_line(&text);
        }
        let bar = Line::default().bar(f64::from(percent) / 100.0, BAR_WIDTH);
        let line = bar.add(Style::Plain, &format!("  {text}")).paint(false);
        self.is_drawn = draw(&line);
    }

    /// Prints another line in place of the bar.
    pub(super) fn print(&mut self, line: &str) {
        self.erase();
        print_line(line);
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
