//! The terminal while statistics are watched: uses the alternate screen.

use std::io::{self, Write};
use std::process;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use crossterm::cursor::{Hide, Show};
use crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use crossterm::execute;
use crossterm::terminal::{
    EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode,
};
use tokio::signal::unix::{SignalKind, signal};

use super::super::paint::{Line, Terminal, terminal_size};

/// A request by the user.
pub(super) enum UserInput {
    Nothing,
    Redraw,
    Leave,
}

/// The alternate screen; dropping it restores the previous one.
pub(super) struct Screen(());

impl Screen {
    pub(super) fn open() -> Result<Screen> {
        restore_on_signals()?;
        enable_raw_mode().context("cannot read keys from the terminal")?;
        // Created before any further change, so that it is restored after an error.
        let screen = Screen(());
        execute!(io::stdout(), EnterAlternateScreen, Hide)?;
        Ok(screen)
    }

    /// Draws a page over the previous one, in a single write to avoid flicker.
    pub(super) fn draw(&mut self, lines: Vec<Line>, terminal: Terminal) -> io::Result<()> {
        let rows = terminal_size().1;
        let mut frame = "\x1b[H".to_owned();
        for (row, line) in lines.into_iter().take(rows).enumerate() {
            if row > 0 {
                frame += "\r\n";
            }
            frame += &line.fit(terminal.width).paint(terminal.colour);
            frame += "\x1b[K";
        }
        frame += "\x1b[J";
        let mut out = io::stdout().lock();
        out.write_all(frame.as_bytes())?;
        out.flush()
    }

    /// Waits for a key for up to `wait`.
    pub(super) fn input(&mut self, wait: Duration) -> io::Result<UserInput> {
        if !event::poll(wait)? {
            return Ok(UserInput::Nothing);
        }
        Ok(match event::read()? {
            Event::Resize(..) => UserInput::Redraw,
            Event::Key(key) if key.kind == KeyEventKind::Press => {
                let control = key.modifiers.contains(KeyModifiers::CONTROL);
                match key.code {
                    KeyCode::Char('c' | 'd') if control => UserInput::Leave,
                    KeyCode::Char('q' | 'Q') | KeyCode::Esc => UserInput::Leave,
                    _ => UserInput::Nothing,
                }
            }
            _ => UserInput::Nothing,
        })
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        restore();
    }
}

fn restore() {
    // Ignore errors: the terminal may be gone.
    execute!(io::stdout(), Show, LeaveAlternateScreen).unwrap_or_default();
    disable_raw_mode().unwrap_or_default();
}

/// Restores the terminal after a signal from `kill`, `timeout` or a closed terminal. Ctrl-C is read as a key instead.
fn restore_on_signals() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let entered = runtime.enter();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    drop(entered);
    thread::spawn(move || {
        let number = runtime.block_on(async {
            tokio::select! {
                _ = terminate.recv() => 15,
                _ = interrupt.recv() => 2,
                _ = hang_up.recv() => 1,
            }
        });
        // Held until the end, so that nothing more is drawn.
        let _out = io::stdout().lock();
        restore();
        process::exit(128 + number);
    });
    Ok(())
}
