//! Styled text in lines that fit the terminal.

use std::env;
use std::io::{self, IsTerminal};

use crate::logging::is_unprintable;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// Default number of columns.
const COLUMNS: usize = 80;
/// The last column of a bar, in eighths.
const EIGHTHS: [&str; 8] = ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"];

/// The meaning of a piece of text, which determines its colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Plain,
    Strong,
    Faint,
    Graph,
    Bad,
}

impl Style {
    /// Returns the escape sequence that selects this style.
    fn code(self) -> &'static str {
        match self {
            Style::Plain => "",
            Style::Strong => "\x1b[1m",
            Style::Faint => "\x1b[90m",
            Style::Graph => "\x1b[36m",
            Style::Bad => "\x1b[1;31m",
        }
    }
}

/// Capabilities of the terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Terminal {
    pub(crate) width: usize,
    pub(crate) colour: bool,
}

impl Terminal {
    /// Returns the capabilities of standard output.
    pub(crate) fn of_stdout() -> Terminal {
        let on_terminal = io::stdout().is_terminal();
        let width = if on_terminal { terminal_size().0 } else { COLUMNS };
        Terminal { width, colour: on_terminal && may_colour() }
    }
}

/// Returns whether colours are enabled.
pub(crate) fn may_colour() -> bool {
    env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()) && !is_dumb()
}

/// Returns whether the terminal supports only plain text.
pub(crate) fn is_dumb() -> bool {
    env::var_os("TERM").is_some_and(|term| term == "dumb")
}

/// Returns the columns and rows, or the defaults if unknown.
pub(crate) fn terminal_size() -> (usize, usize) {
    match crossterm::terminal::size() {
        Ok((columns @ 1.., rows @ 1..)) => (columns.into(), rows.into()),
        _ => (COLUMNS, 24),
    }
}

/// Returns a text with control characters replaced.
pub(crate) fn harmless(text: &str) -> String {
    text.chars().map(|c| if is_unprintable(c) { '·' } else { c }).collect()
}

/// Returns multi-line text with control characters replaced, except line breaks and tabs.
pub(crate) fn harmless_lines(text: &[u8]) -> String {
    let layout = |c| matches!(c, '\n' | '\t');
    // A carriage return alone would overwrite the line.
    let text = String::from_utf8_lossy(text).replace("\r\n", "\n");
    text.chars().map(|c| if is_unprintable(c) && !layout(c) { '·' } else { c }).collect()
}

/// A line of text in pieces.
#[derive(Debug, Clone, Default)]
pub(crate) struct Line {
    pieces: Vec<(Style, String)>,
}

impl Line {
    pub(crate) fn of(style: Style, text: &str) -> Line {
        Line::default().add(style, text)
    }

    /// Appends a text. Control characters are replaced, as it may come from a server.
    pub(crate) fn add(mut self, style: Style, text: &str) -> Line {
        self.pieces.push((style, harmless(text)));
        self
    }

    /// Appends a bar of `width` columns that shows a fraction from 0 to 1.
    pub(crate) fn bar(self, part: f64, width: usize) -> Line {
        let eighths = (part.clamp(0.0, 1.0) * (width * 8) as f64).round() as usize;
        let full = "█".repeat(eighths / 8) + EIGHTHS[eighths % 8];
        self.add(Style::Graph, &full).add(Style::Faint, &"░".repeat(width - eighths.div_ceil(8)))
    }

    /// Pads with spaces, so that the next piece begins in this column.
    pub(crate) fn to(self, column: usize) -> Line {
        let missing = column.saturating_sub(self.width());
        self.add(Style::Plain, &" ".repeat(missing))
    }

    pub(crate) fn width(&self) -> usize {
        self.pieces.iter().map(|(_, text)| text.width()).sum()
    }

    /// Truncates the line to `width` columns, with an ellipsis.
    pub(crate) fn fit(self, width: usize) -> Line {
        if self.width() <= width {
            return self;
        }
        let mut room = width.saturating_sub(1);
        let mut short = Line::default();
        for (style, text) in self.pieces {
            let part = head(&text, room);
            room -= part.width();
            let cut = part.len() < text.len();
            short = short.add(style, &part);
            if cut {
                break;
            }
        }
        short.add(Style::Plain, if width > 0 { "…" } else { "" })
    }

    pub(crate) fn paint(&self, colour: bool) -> String {
        let mut out = String::new();
        for (style, text) in &self.pieces {
            match style.code() {
                code if colour && !code.is_empty() => out += &format!("{code}{text}\x1b[0m"),
                _ => out += text,
            }
        }
        out.truncate(out.trim_end().len());
        out
    }
}

/// Returns the lines as text.
pub(crate) fn text(lines: Vec<Line>, terminal: Terminal) -> String {
    lines.into_iter().map(|line| line.fit(terminal.width).paint(terminal.colour) + "\n").collect()
}

/// Wraps text at word boundaries.
pub(crate) fn wrap(style: Style, text: &str, width: usize) -> Vec<Line> {
    let mut lines = Vec::new();
    let mut current = String::new();
    for word in text.split(' ') {
        if !current.is_empty() && current.width() + 1 + word.width() > width {
            lines.push(Line::of(style, &std::mem::take(&mut current)));
        }
        if !current.is_empty() {
            current.push(' ');
        }
        current += word;
    }
    lines.push(Line::of(style, &current));
    lines
}

/// Returns a text with a capital letter at the start and a full stop at the end.
pub(crate) fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().map(|letter| letter.to_uppercase().to_string());
    format!("{}{}.", first.unwrap_or_default(), letters.as_str())
}

/// Shortens a text to `width` columns by omitting a part after the middle, as both ends of a name are informative.
pub(crate) fn shorten(text: &str, width: usize) -> String {
    if text.width() <= width || width == 0 {
        return text.to_owned();
    }
    let room = width - 1;
    let reversed: String = text.chars().rev().collect();
    let tail: String = head(&reversed, room / 3).chars().rev().collect();
    format!("{}…{tail}", head(text, room - room / 3))
}

/// Returns the start of a text, up to this width.
fn head(text: &str, width: usize) -> String {
    let mut used = 0;
    text.chars()
        .take_while(|c| {
            used += c.width().unwrap_or(0);
            used <= width
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_fit() {
        let line = || Line::of(Style::Strong, "node").to(6).add(Style::Bad, "down\x1b[2J");
        assert_eq!(line().paint(false), "node  down·[2J");
        assert_eq!(line().paint(true), "\x1b[1mnode\x1b[0m  \x1b[1;31mdown·[2J\x1b[0m");
        assert_eq!(line().fit(14).paint(false), "node  down·[2J");
        assert_eq!(line().fit(8).paint(false), "node  d…");
        assert_eq!(line().fit(5).paint(false), "node…");
        assert_eq!(line().fit(0).paint(false), "");
        assert_eq!(Line::of(Style::Plain, "日本語").fit(4).paint(false), "日…", "wide letters");
    }

    #[test]
    fn bars() {
        let bar = |part, width| Line::default().bar(part, width).paint(false);
        assert_eq!(
            [0.0, 0.5, 0.65, 1.7].map(|part| bar(part, 4)),
            ["░░░░", "██░░", "██▋░", "████"]
        );
        assert_eq!(bar(f64::NAN, 2), "░░");
        let coloured = Line::default().bar(0.5, 2).paint(true);
        assert_eq!(coloured, "\x1b[36m█\x1b[0m\x1b[90m░\x1b[0m");
    }

    #[test]
    fn nothing_controls_the_terminal() {
        assert_eq!(harmless("\x1b[2J\u{9b}2J\x7f\r\n 日本"), "·[2J·2J··· 日本");
        assert_eq!(harmless_lines(b"a\tb\r\n\x1b[2J\x9b2J\xc2\x9b\rc"), "a\tb\n·[2J\u{fffd}2J··c");
    }

    #[test]
    fn names_keep_both_ends() {
        assert_eq!(shorten("127.0.0.1:5000", 14), "127.0.0.1:5000");
        assert_eq!(shorten("larder-0.cache.example.com:5000", 16), "larder-0.c…:5000");
        assert_eq!(shorten("日本語日本語日本語", 8), "日本…語");
        assert_eq!(shorten("abc", 1), "…");
    }

    #[test]
    fn sentences_are_broken_between_words() {
        let lines = wrap(Style::Plain, "the quick brown fox", 10);
        let lines: Vec<String> = lines.iter().map(|line| line.paint(false)).collect();
        assert_eq!(lines, ["the quick", "brown fox"]);
        assert_eq!(wrap(Style::Plain, "unbreakable", 4).len(), 1);
    }
}
