//! `larder export`: saves the RDB file that a server sends.

use crate::client::Options;
use crate::client::connection::Connection;
use crate::client::human::{bytes, thousands};
use crate::client::outcome::{exit_code, remark};
use crate::client::progress::Progress;
use crate::client::reply::{Reply, with_advice};
use crate::command::Exported;
use crate::dump::StreamFormat;
use crate::dump::rdb_writer::FieldTtls;
use crate::filesystem::Draft;
use crate::logging::print_line;
use crate::resp::{Cause, ErrorCode};
use crate::slot::SLOTS;
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

/// How long the server may be silent: longer than it waits for a node, so that it can name that.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const PROGRESS_PERIOD: Duration = Duration::from_millis(500);
/// How often a file is begun, if a node fails or keys are flushed meanwhile.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);
/// What a server puts before the reason, if another attempt may succeed.
const TRY_AGAIN: &str = "TRYAGAIN ";

/// The flags about formats. Without one, the setting of the server applies.
pub(crate) struct Choices<'a> {
    pub(crate) field_ttls: Option<&'a str>,
    pub(crate) stream_format: Option<&'a str>,
}

/// Exports the keys of a server.
pub(crate) fn run(options: &Options, path: &Path, choices: &Choices<'_>) -> Result<ExitCode> {
    conclude(export(options, path, choices))
}

/// Returns the exit code of an export or a backup.
pub(super) fn conclude(done: Result<()>) -> Result<ExitCode> {
    let reason = |error| anyhow!(format!("{error:#}").replace(TRY_AGAIN, ""));
    exit_code(done.map(|()| true).map_err(reason))
}

fn export(options: &Options, path: &Path, choices: &Choices<'_>) -> Result<()> {
    let (started, name) = (Instant::now(), path.display());
    let mut draft = draft(path).with_context(|| format!("cannot write {name}"))?;
    let streams = choices.stream_format.into_iter().flat_map(|format| ["STREAMS", format]);
    let words = ["LARDER", "EXPORT"].into_iter().chain(choices.field_ttls).chain(streams);
    let request = Vec::from_iter(words);
    let summary = fill(options, &request, &mut draft.file, "of the keys are exported")
        .with_context(|| format!("{name} was not written"))?;
    let indexes = path.with_added_extension("indexes");
    save_indexes(&indexes, &summary.indexes)
        .with_context(|| format!("{name} was not written: cannot write {}", indexes.display()))?;
    let size = bytes(draft.file.metadata()?.len());
    draft.commit().with_context(|| format!("cannot write {name}"))?;
    let seconds = started.elapsed().as_secs_f64();
    print_line(&format!("Exported to {name}: {size} in {seconds:.1} s"));
    report(&summary, &indexes);
    Ok(())
}

/// Writes the commands that create the search indexes, if there are any, or if an earlier export has left others.
fn save_indexes(path: &Path, commands: &[String]) -> Result<()> {
    if commands.is_empty() && !path.exists() {
        return Ok(());
    }
    let mut draft = draft(path)?;
    commands.iter().try_for_each(|command| writeln!(draft.file, "{command}"))?;
    Ok(draft.commit()?)
}

/// Fills a file with what a server sends for a request, and starts again if the server advises that. `text` follows the
/// percentage that is done.
pub(super) fn fill(
    options: &Options,
    request: &[&str],
    file: &mut File,
    text: &'static str,
) -> Result<Exported> {
    let mut left = ATTEMPTS;
    loop {
        left -= 1;
        match receive(options, request, file, Progress::new(text)) {
            Err(error) if left > 0 && error.to_string().contains(TRY_AGAIN) => {
                remark(&format!("{}. Starting again.", error.to_string().replace(TRY_AGAIN, "")));
                file.set_len(0).and_then(|()| file.rewind())?;
                std::thread::sleep(PAUSE);
            }
            done => return done,
        }
    }
}

/// Sends a request, and writes the file that the server sends.
pub(super) fn receive(
    options: &Options,
    request: &[&str],
    file: &mut File,
    mut progress: Progress,
) -> Result<Exported> {
    let mut connection = Connection::open(options)?;
    connection.send(&request.iter().copied().map(Vec::from).collect::<Vec<_>>())?;
    connection.allow_silence(SILENCE_MAX)?;
    let addr = connection.addr().to_owned();
    let mut shown = (-1, Instant::now());
    loop {
        match connection.receive()? {
            Some(Reply::Bulk(part)) => file.write_all(&part)?,
            Some(Reply::Integer(percent @ 0..=100)) => {
                if percent != shown.0 && shown.1.elapsed() >= PROGRESS_PERIOD {
                    progress.show(percent as u8);
                    shown = (percent, Instant::now());
                }
            }
            Some(Reply::Status(json)) if json.starts_with(b"{") => {
                return Ok(serde_json::from_slice(&json)?);
            }
            Some(Reply::Error(text))
                if ErrorCode::of(&text) == ErrorCode::Err(Cause::UnknownCommand) =>
            {
                bail!(
                    "{addr} is not Larder, or rename-command has removed LARDER: use `redis-cli --rdb`"
                )
            }
            Some(Reply::Error(text)) if ErrorCode::of(&text).is_unsupported() => {
                bail!("{addr} runs an earlier release, or rename-command has removed SYNC there")
            }
            Some(Reply::Error(text)) => {
                let text = with_advice(&String::from_utf8_lossy(&text));
                bail!("{addr}: {}", text.trim_start_matches("ERR "))
            }
            Some(_) => bail!("{addr} sends something other than an export"),
            None => bail!("{addr} closed the connection before the export was complete"),
        }
    }
}

fn report(summary: &Exported, indexes: &Path) {
    let field_ttls = FieldTtls::named(summary.field_ttls.as_bytes());
    let (keys, expiring) = (thousands(summary.keys), thousands(summary.keys_with_ttl));
    let readers = match (field_ttls, StreamFormat::named(summary.stream_format.as_bytes())) {
        (Some(FieldTtls::Redis), Some(StreamFormat::Old)) => "Redis 7.4 to 8.6",
        (Some(FieldTtls::Redis), Some(StreamFormat::New)) => "Redis 8.8 and later",
        (Some(FieldTtls::Redis), _) => "Redis 7.4 and later",
        (Some(FieldTtls::Valkey), Some(StreamFormat::Old)) => "Valkey 9.0",
        (Some(FieldTtls::Valkey), Some(StreamFormat::New)) => "Valkey 9.1 and later",
        (Some(FieldTtls::Valkey), _) => "Valkey 9.0 and later",
        (_, Some(StreamFormat::Old)) => "Redis 7.0 to 8.6, Valkey up to 9.0",
        (_, Some(StreamFormat::New)) => "Redis 8.8 and later, Valkey 9.1 and later",
        _ => "Redis 7.0 and later, Valkey",
    };
    print_line(&format!("  keys       {keys} ({expiring} with a TTL)"));
    print_line(&format!("  databases  {}", summary.databases));
    print_line(&format!("  libraries  {}", summary.libraries));
    print_line(&format!("  loads in   {readers}"));
    if let count @ 1.. = summary.indexes.len() {
        let path = indexes.display();
        remark(&format!(
            "search indexes that Redis does not create from the file: {count}. Send it their commands: redis-cli < {path}"
        ));
    }
    if summary.keys_of_modules > 0 {
        let keys = thousands(summary.keys_of_modules);
        remark(&format!(
            "keys that load only with a module, for JSON or Redis's Bloom filters: {keys}"
        ));
    }
    if field_ttls == Some(FieldTtls::Drop) && summary.fields_with_ttl > 0 {
        let fields = thousands(summary.fields_with_ttl);
        remark(&format!("hash fields whose TTL was dropped, so that they never expire: {fields}"));
    }
    if let Some(slots) = summary.only_slots {
        remark(&format!(
            "this node has only {slots} of its cluster's {SLOTS} slots: for all keys, export at a coordinator"
        ));
    }
}

/// Begins the file that is to replace `target`.
pub(crate) fn draft(target: &Path) -> Result<Draft> {
    // A symbolic link stays one.
    let target = fs::canonicalize(target).or_else(|_| std::path::absolute(target))?;
    let old = fs::metadata(&target).ok();
    ensure!(old.as_ref().is_none_or(fs::Metadata::is_file), "it is not a regular file");
    let path = target.with_added_extension(format!("{:08x}.partial", fastrand::u32(..)));
    remove_at_signal(path.clone())?;
    let draft = Draft::create(path, target)?;
    if let Some(old) = old {
        crate::filesystem::set_permissions(&draft.file, old.permissions())?;
    }
    Ok(draft)
}

/// Makes SIGINT and SIGTERM remove a file before they end the process.
fn remove_at_signal(path: PathBuf) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let kinds = [SignalKind::interrupt(), SignalKind::terminate()];
    let (mut interrupt, mut terminate) = {
        let _entered = runtime.enter();
        (signal(kinds[0])?, signal(kinds[1])?)
    };
    std::thread::Builder::new().spawn(move || {
        let kind = runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => kinds[0],
                _ = terminate.recv() => kinds[1],
            }
        });
        fs::remove_file(path).ok();
        std::process::exit(128 + kind.as_raw_value());
    })?;
    Ok(())
}
