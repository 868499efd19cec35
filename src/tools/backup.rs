//! `larder backup`: saves the file that a server sends (`server/export/backup.rs`).

use super::export::{SILENCE_MAX, draft, receive};
use crate::client::ClientOptions;
use crate::client::connection::Connection;
use crate::client::human::{bytes, thousands};
use crate::client::outcome::{exit_code, remark};
use crate::client::progress::Progress;
use crate::command::Exported;
use anyhow::{Context, Result, anyhow, ensure};
use std::fs::File;
use std::io::{self, IsTerminal, Seek};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// How often it begins, if slots move or a node fails meanwhile.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);
const TEXT: &str = "of the keys are saved";
/// What a server puts before the reason, if another attempt may succeed.
const TRY_AGAIN: &str = "TRYAGAIN ";

/// `-` is standard output.
pub(crate) fn run(options: &ClientOptions, path: &Path) -> Result<ExitCode> {
    let is_pipe =
        path == Path::new("-") || path.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir());
    let done = if is_pipe { to_pipe(options, path) } else { to_file(options, path) };
    exit_code(
        done.map(|()| true).map_err(|error| anyhow!(format!("{error:#}").replace(TRY_AGAIN, ""))),
    )
}

fn to_pipe(options: &ClientOptions, path: &Path) -> Result<()> {
    let (began, name) = (Instant::now(), path.display());
    let mut pipe = match path == Path::new("-") {
        true => File::from(io::stdout().as_fd().try_clone_to_owned()?),
        false => File::options()
            .write(true)
            .open(path)
            .with_context(|| format!("cannot write {name}"))?,
    };
    ensure!(!pipe.is_terminal(), "a backup is no text: name a file, or send it to another program");
    let summary = attempt(options, &mut pipe, Progress::aside(TEXT));
    let summary = summary.context("the backup is incomplete, and cannot be restored")?;
    Progress::aside(TEXT).print(&format!("Backed up {}", describe(&summary, began)));
    Ok(())
}

fn to_file(options: &ClientOptions, path: &Path) -> Result<()> {
    let (began, name) = (Instant::now(), path.display());
    let mut draft = draft(path).with_context(|| format!("cannot write {name}"))?;
    let mut left = ATTEMPTS;
    let summary = loop {
        left -= 1;
        match attempt(options, &mut draft.file, Progress::new(TEXT)) {
            Err(error) if left > 0 && error.to_string().contains(TRY_AGAIN) => {
                remark(&format!("{}. Starting again.", error.to_string().replace(TRY_AGAIN, "")));
                draft.file.set_len(0).and_then(|()| draft.file.rewind())?;
                std::thread::sleep(PAUSE);
            }
            done => break done.with_context(|| format!("{name} was not written"))?,
        }
    };
    let size = bytes(draft.file.metadata()?.len());
    draft.commit().with_context(|| format!("cannot write {name}"))?;
    Progress::new(TEXT)
        .print(&format!("Backed up to {name} ({size}): {}", describe(&summary, began)));
    Ok(())
}

fn attempt(options: &ClientOptions, file: &mut File, progress: Progress) -> Result<Exported> {
    let mut connection = Connection::open(options)?;
    connection.send(&["LARDER", "EXPORT", "BACKUP"].map(Vec::from))?;
    connection.allow_silence(SILENCE_MAX)?;
    receive(&mut connection, file, progress)
}

fn describe(summary: &Exported, began: Instant) -> String {
    let (keys, users) = (thousands(summary.keys), summary.users.unwrap_or(0));
    let seconds = began.elapsed().as_secs_f64();
    format!("keys {keys}, libraries {}, users {users}, in {seconds:.1} s.", summary.libraries)
}
