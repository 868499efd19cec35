//! Logs to standard error or a file, as text or as one JSON object per line.

mod escape;
mod sink;

pub(crate) use escape::{escape_json, is_unprintable};
pub(crate) use sink::write_to;

use anyhow::{Result, anyhow};
use escape::{EscapedFields, EscapedJson};
use sink::Sink;
use std::io::Write;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, fmt};

/// The values of Redis's `loglevel`. [`FILTERS`] has the corresponding levels of the log.
pub(crate) const LEVELS: &[&str] = &["debug", "verbose", "notice", "warning", "nothing"];
const FILTERS: [LevelFilter; 5] = [
    LevelFilter::DEBUG,
    LevelFilter::DEBUG,
    LevelFilter::INFO,
    LevelFilter::WARN,
    LevelFilter::OFF,
];

/// The filter of the log, which all servers of the process share.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

/// Whether the log is written as JSON.
static IS_JSON: AtomicBool = AtomicBool::new(false);

static IS_EXITING: AtomicBool = AtomicBool::new(false);
static IS_HUSHED: AtomicBool = AtomicBool::new(false);
static IS_STARTING: AtomicBool = AtomicBool::new(false);

/// Initializes logging.
///
/// # Errors
///
/// The level is invalid, or logging was initialized before.
pub(crate) fn init(level: &str, format: &str) -> Result<()> {
    let level = match LEVELS.iter().position(|name| name.eq_ignore_ascii_case(level)) {
        Some(number) => FILTERS[number],
        None => level.parse().map_err(|_| anyhow!("--log-level {level:?}"))?,
    };
    let (filter, handle) = reload::Layer::new(targets(level));
    let registry = tracing_subscriber::registry().with(filter);
    // Without `log_internal_errors(false)`, a line that cannot be written causes a panic, for example if standard error
    // is closed.
    let layer = fmt::layer().with_writer(|| Sink).with_target(false).log_internal_errors(false);
    IS_JSON.store(format == "json", Relaxed);
    let done = if format == "json" {
        registry.with(layer.json().flatten_event(true).with_writer(|| EscapedJson)).try_init()
    } else {
        let layer = layer.with_ansi(Sink::is_terminal());
        registry.with(layer.fmt_fields(EscapedFields)).try_init()
    };
    FILTER.get_or_init(|| handle);
    log_panics();
    done.map_err(|error| anyhow!("cannot start logging: {error}"))
}

/// Logs panics, too, with a request to report them. A panic ends the process of a release build.
fn log_panics() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !is_json() {
            print(panic);
        }
        let location = panic.location().map(ToString::to_string);
        tracing::error!(
            reason = panic.payload_as_str(),
            location,
            "this process ends because of a bug in Larder: start it again, and report this line"
        );
    }));
}

/// Returns whether the log is written as JSON.
pub(crate) fn is_json() -> bool {
    IS_JSON.load(Relaxed)
}

/// Records that all servers of the process are about to stop.
pub(crate) fn note_exit() {
    IS_EXITING.store(true, Relaxed);
}

/// Returns whether a lost peer is not worth a warning: the servers of `up` stop one after another.
pub(crate) fn is_exiting() -> bool {
    IS_EXITING.load(Relaxed)
}

/// Prints a message for whoever started the server to standard output, or logs it if the log is JSON.
pub(crate) fn say(text: &str) {
    if is_json() {
        tracing::info!("{text}");
    } else {
        print_line(text);
    }
}

/// Does the same for a line about one server of the process, unless the log is hushed.
pub(crate) fn detail(text: &str) {
    if IS_HUSHED.load(Relaxed) { tracing::debug!("{text}") } else { say(text) }
}

/// The module that loads and saves files. Loading may take long, so its messages stay in the log of a start.
const FILES: &str = "larder::persistence";

/// Leaves the routine of a start out of the log, apart from work on files.
pub(crate) fn hush() {
    IS_HUSHED.store(true, Relaxed);
    IS_STARTING.store(true, Relaxed);
    if let Some(filter) = FILTER.get().filter(|_| LevelFilter::current() == LevelFilter::INFO) {
        let kept = [FILES, "larder::logging"].map(|it| (it, LevelFilter::INFO));
        drop(filter.reload(targets(LevelFilter::WARN).with_targets(kept)));
    }
}

/// Returns whether that lasts. Meanwhile, a server says by itself why it does not serve.
pub(crate) fn is_starting() -> bool {
    IS_STARTING.load(Relaxed)
}

/// Ends that.
pub(crate) fn unhush() {
    IS_STARTING.store(false, Relaxed);
    let is_hushed = |targets: &Targets| targets.iter().any(|(name, _)| name == FILES);
    if FILTER.get().is_some_and(|filter| filter.with_current(is_hushed).unwrap_or(false)) {
        set_level(number_of("info"));
    }
}

/// Warns whoever started the process: in the log of a server, else on standard error.
pub(crate) fn warn(text: &str) {
    if FILTER.get().is_some() {
        tracing::warn!("{text}");
    } else {
        writeln!(std::io::stderr(), "larder: warning: {text}").ok();
    }
}

/// Prints a line to standard output. Errors are ignored, since a closed standard output is no reason to stop.
pub(crate) fn print_line(line: &str) {
    writeln!(std::io::stdout(), "{line}").ok();
}

fn targets(level: LevelFilter) -> Targets {
    // Messages of libraries only help to debug these libraries.
    let libraries = if level == LevelFilter::TRACE { level } else { level.min(LevelFilter::ERROR) };
    let targets = Targets::new().with_default(libraries).with_target("larder", level);
    // This library logs an error for each message to a voter that is down.
    if level == LevelFilter::TRACE {
        targets
    } else {
        targets.with_target("openraft", LevelFilter::OFF)
    }
}

/// Converts a value of `--log-level` to one of `loglevel`: its index in [`LEVELS`].
pub(crate) fn number_of(level: &str) -> u64 {
    match level.to_ascii_lowercase().as_str() {
        "nothing" => 4,
        "error" | "warn" | "warning" => 3,
        "info" | "notice" => 2,
        "verbose" => 1,
        _ => 0,
    }
}

/// Sets the level of the log to this value of `loglevel`.
pub(crate) fn set_level(number: u64) {
    let Some(filter) = FILTER.get() else { return };
    let Some(level) = FILTERS.get(number as usize) else { return };
    if let Err(error) = filter.reload(targets(*level)) {
        tracing::warn!(%error, "the log level cannot be changed");
    }
}
