//! Resource usage of the process, from `/proc` (zeros if that is missing), and the memory it may use.

use parking_lot::Mutex;
use std::fs;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// Clock ticks per second in `/proc/self/stat`: 100 on every Linux that Rust supports.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns a random id of the process. Its number is not unique on a host: in most containers it is 1.
pub(crate) fn random_id() -> &'static str {
    static ID: LazyLock<String> = LazyLock::new(|| format!("{:016x}", fastrand::u64(..)));
    &ID
}

/// Returns the resident memory in bytes.
pub(crate) fn resident_bytes() -> u64 {
    let statm = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages: u64 = statm.split(' ').nth(1).and_then(|field| field.parse().ok()).unwrap_or(0);
    pages * rustix::param::page_size() as u64
}

/// Returns the CPU time used, in seconds: user, system.
pub(crate) fn cpu_seconds() -> (f64, f64) {
    let [user, system, ..] = times();
    (user, system)
}

/// Returns the CPU time of the main thread, which waits for signals.
pub(crate) fn main_thread_cpu_seconds() -> (f64, f64) {
    let [user, system, ..] = times_of(&format!("/proc/self/task/{}/stat", std::process::id()));
    (user, system)
}

/// Returns the path of the program; empty if unknown.
pub(crate) fn executable() -> String {
    let path = std::env::current_exe().unwrap_or_default();
    // It must fit on one line of INFO.
    path.to_string_lossy().replace(['\r', '\n'], "?")
}

/// Returns when the process started, in seconds since 1970.
pub(crate) fn started_s() -> f64 {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    let mut lines = stat.lines();
    let booted = lines.find_map(|line| line.strip_prefix("btime ")?.parse::<f64>().ok());
    let [.., started] = times();
    booted.unwrap_or(0.0) + started
}

/// Returns the number of open file descriptors.
pub(crate) fn open_descriptors() -> u64 {
    // One of them is for reading this directory.
    fs::read_dir("/proc/self/fd").map_or(0, |found| found.count().saturating_sub(1) as u64)
}

/// Returns the maximum number of open file descriptors.
pub(crate) fn descriptor_limit() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Returns values of `/proc/self/stat`, in seconds: CPU time in user and system mode, and the start time since boot.
fn times() -> [f64; 3] {
    times_of("/proc/self/stat")
}

fn times_of(path: &str) -> [f64; 3] {
    let stat = fs::read_to_string(path).unwrap_or_default();
    // The command's name, in parentheses, may contain anything, so count the fields after it.
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let fields: Vec<&str> = fields.split_whitespace().collect();
    [11, 12, 19].map(|at| {
        let ticks = fields.get(at).and_then(|field| field.parse::<f64>().ok());
        ticks.unwrap_or(0.0) / TICKS_PER_SECOND
    })
}

/// Returns the total memory of the machine, in bytes.
pub(crate) fn total_memory() -> u64 {
    static BYTES: LazyLock<u64> = LazyLock::new(|| meminfo("MemTotal:"));
    *BYTES
}

/// Returns the default memory limit of a node in bytes, with an explanation.
pub(crate) fn default_maxmemory() -> (u64, String) {
    if let Some(limit) = cgroup_limit() {
        return (
            limit / 10 * 6,
            format!("60 % of the cgroup's {}", crate::config::format_size(limit)),
        );
    }
    let available = meminfo("MemAvailable:");
    (available / 4, format!("25 % of the {} available", crate::config::format_size(available)))
}

/// Returns the default limit for the buffers of all clients, in bytes.
pub(crate) fn default_clients_memory() -> u64 {
    cgroup_limit().unwrap_or_else(|| meminfo("MemAvailable:")) / 5
}

/// Returns the memory that the process may use: the limit of its cgroup, or all of the machine.
pub fn usable_memory() -> u64 {
    cgroup_limit().unwrap_or_else(total_memory)
}

/// Returns the memory limit of the process's cgroups, if there is one.
pub(crate) fn cgroup_limit() -> Option<u64> {
    // In version 1, "no limit" is a huge number.
    super::cgroup::memory_limit("/".as_ref()).filter(|&limit| limit < total_memory())
}

fn meminfo(field: &str) -> u64 {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(field));
    let kb = line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kb.unwrap_or(0) * 1024
}

/// Statistics of the allocator in bytes: allocated, in active pages, and resident.
type AllocatorBytes = (u64, u64, u64);

pub(crate) fn allocator() -> AllocatorBytes {
    use tikv_jemalloc_ctl::{epoch, stats};
    // Advancing the epoch refreshes the statistics.
    if epoch::advance().is_err() {
        return (0, 0, 0);
    }
    let read = |value: tikv_jemalloc_ctl::Result<usize>| value.unwrap_or(0) as u64;
    (read(stats::allocated::read()), read(stats::active::read()), read(stats::resident::read()))
}

/// Returns [`allocator`] as of the last 100 ms, as Redis does in INFO. To refresh it takes ten times as long as the rest
/// of `INFO memory`.
pub(crate) fn recent_allocator() -> AllocatorBytes {
    static LAST: Mutex<Option<(Instant, AllocatorBytes)>> = Mutex::new(None);
    let mut last = LAST.lock();
    last.take_if(|(at, _)| at.elapsed() > Duration::from_millis(100));
    last.get_or_insert_with(|| (Instant::now(), allocator())).1
}

/// Returns the full statistics of the allocator.
pub(crate) fn allocator_report() -> String {
    use tikv_jemalloc_ctl::stats_print::{Options, stats_print};
    let mut report = Vec::new();
    match stats_print(&mut report, Options::default()) {
        Ok(()) => String::from_utf8_lossy(&report).into_owned(),
        Err(error) => format!("The allocator gives no statistics: {error}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn the_process_uses_something() {
        assert!(resident_bytes() > 100_000);
        assert!(total_memory() > resident_bytes());
        let (limit, words) = default_maxmemory();
        assert!(limit > 0 && words.contains('%'), "{limit} {words}");
        let before = cpu_seconds();
        let start = std::time::Instant::now();
        while start.elapsed() < std::time::Duration::from_millis(100) {}
        let after = cpu_seconds();
        assert!(after.0 + after.1 > before.0 + before.1);
    }
}
