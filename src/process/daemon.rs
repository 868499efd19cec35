//! `daemonize yes`: the server goes on in the background, and the command that started it returns.
//!
//! The parent waits until the server is ready. So the next line of a script can connect at once, and a start that fails
//! shows its message and its exit code.

use anyhow::{Context, Result};
use parking_lot::Mutex;
use rustix::process::{Pid, WaitOptions, setsid, waitpid};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout};
use std::fs::File;
use std::io::{self, PipeWriter, Read, Write};
use std::process::ExitCode;

/// The pipe on which the parent waits for one byte.
static PARENT: Mutex<Option<PipeWriter>> = Mutex::new(None);

/// Forks, which the process must do before it starts a thread. Returns `None` in the child, which runs the server, and
/// the exit code in the parent.
#[allow(unsafe_code, reason = "a new program could not read a configuration from a pipe again")]
pub(crate) fn begin() -> Result<Option<ExitCode>> {
    let (mut reader, writer) = io::pipe()?;
    // SAFETY: the only other threads are jemalloc's, which hands its locks over by `pthread_atfork`.
    let pid = unsafe { libc::fork() };
    if pid < 0 {
        return Err(io::Error::last_os_error()).context("cannot fork");
    }
    let Some(child) = Pid::from_raw(pid) else {
        setsid()?;
        // The child has not inherited the thread that gives free memory back to the system.
        if let Err(error) = tikv_jemalloc_ctl::background_thread::write(true) {
            tracing::warn!(%error, "cannot restart the allocator's thread");
        }
        *PARENT.lock() = Some(writer);
        return Ok(None);
    };
    drop(writer);
    if reader.read_exact(&mut [0]).is_ok() {
        return Ok(Some(ExitCode::SUCCESS));
    }
    let code = waitpid(Some(child), WaitOptions::empty())?.and_then(|(_, it)| it.exit_status());
    Ok(Some(code.map_or(ExitCode::FAILURE, |code| ExitCode::from(code as u8))))
}

/// Lets the parent exit, if there is one. Closes the standard streams first, since a script may wait for their end.
pub(super) fn detach() {
    let Some(mut parent) = PARENT.lock().take() else { return };
    let closed =
        File::options().read(true).write(true).open("/dev/null").and_then(|null| {
            Ok(dup2_stdin(&null).and(dup2_stdout(&null)).and(dup2_stderr(&null))?)
        });
    if let Err(error) = closed {
        tracing::warn!(%error, "cannot close the standard streams");
    }
    // The parent may have been interrupted.
    drop(parent.write_all(&[0]));
}
