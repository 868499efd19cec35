//! `larder backup`: saves the file that a server sends (`server/export/backup.rs`).

use super::export::{conclude, draft, fill, receive};
use crate::client::Options;
use crate::client::human::{bytes, thousands};
use crate::client::progress::Progress;
use crate::command::Exported;
use anyhow::{Context, Result, ensure};
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;

const REQUEST: [&str; 3] = ["LARDER", "EXPORT", "BACKUP"];
const TEXT: &str = "of the keys are saved";

/// `-` is standard output.
pub(crate) fn run(options: &Options, path: &Path) -> Result<ExitCode> {
    let is_pipe =
        path == Path::new("-") || path.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir());
    conclude(if is_pipe { to_pipe(options, path) } else { to_file(options, path) })
}

fn to_pipe(options: &Options, path: &Path) -> Result<()> {
    let (began, name) = (Instant::now(), path.display());
    let mut pipe = match path == Path::new("-") {
        true => File::from(io::stdout().as_fd().try_clone_to_owned()?),
        false => File::options()
            .write(true)
            .open(path)
            .with_context(|| format!("cannot write {name}"))?,
    };
    ensure!(!pipe.is_terminal(), "a backup is no text: name a file, or send it to another program");
    let summary = receive(options, &REQUEST, &mut pipe, Progress::aside(TEXT));
    let summary = summary.context("the backup is incomplete, and cannot be restored")?;
    Progress::aside(TEXT).print(&format!("Backed up {}", describe(&summary, began)));
    Ok(())
}

fn to_file(options: &Options, path: &Path) -> Result<()> {
    let (began, name) = (Instant::now(), path.display());
    let mut draft = draft(path).with_context(|| format!("cannot write {name}"))?;
    let summary = fill(options, &REQUEST, &mut draft.file, TEXT)
        .with_context(|| format!("{name} was not written"))?;
    let size = bytes(draft.file.metadata()?.len());
    draft.commit().with_context(|| format!("cannot write {name}"))?;
    Progress::new(TEXT)
        .print(&format!("Backed up to {name} ({size}): {}", describe(&summary, began)));
    Ok(())
}

fn describe(summary: &Exported, began: Instant) -> String {
    let (keys, users) = (thousands(summary.keys), summary.users.unwrap_or(0));
    let seconds = began.elapsed().as_secs_f64();
    format!("keys {keys}, libraries {}, users {users}, in {seconds:.1} s.", summary.libraries)
}
