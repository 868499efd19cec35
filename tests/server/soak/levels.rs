//! The memory, descriptors and disk that the servers use over time.

use crate::util::Server;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// Each with the growth of its peak that is no trend: a percentage, and an amount. Logs swing between rewrites.
const MEASURES: [(&str, u64, u64); 4] =
    [("MB of memory", 15, 5), ("descriptors", 10, 10), ("threads", 10, 3), ("MB of disk", 50, 0)];
/// In a shorter run, the servers are still warming up.
const TELLING: Duration = Duration::from_secs(900);

/// Samples, each with the measures of all servers.
#[derive(Default)]
pub struct Levels(Vec<Vec<[u64; 4]>>);

/// Files may be removed meanwhile.
fn disk_bytes(path: &Path) -> u64 {
    let inner = fs::read_dir(path).into_iter().flatten().flatten();
    inner.map(|it| disk_bytes(&it.path())).sum::<u64>()
        + path.metadata().map_or(0, |it| it.blocks() * 512)
}

impl Levels {
    /// The directory of each server is named by its index.
    pub fn sample(&mut self, servers: &[Server], directories: &Path) {
        let measure = |(at, server): (usize, &Server)| {
            let process = Path::new("/proc").join(server.pid().to_string());
            let status = fs::read_to_string(process.join("status")).unwrap();
            let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
            let resident: u64 = resident.trim_end_matches("kB").trim().parse().unwrap();
            let count = |name| fs::read_dir(process.join(name)).unwrap().count() as u64;
            let disk = disk_bytes(&directories.join(at.to_string()));
            [resident >> 10, count("fd"), count("task"), disk >> 20]
        };
        self.0.push(servers.iter().enumerate().map(measure).collect());
    }

    /// Checks that the peaks of the last third are those of the second.
    pub fn check(&self, length: Duration) {
        let mut growing = Vec::new();
        for (measure, (name, percent, amount)) in MEASURES.into_iter().enumerate() {
            for server in 0..3 {
                let thirds = self.0.chunks(self.0.len().div_ceil(3));
                let peak =
                    |third: &[Vec<[u64; 4]>]| third.iter().map(|it| it[server][measure]).max();
                let peaks = Vec::from_iter(thirds.filter_map(peak));
                eprintln!("server {server}, peaks by third: {peaks:?} {name}");
                if length >= TELLING && peaks[2] > peaks[1] * (100 + percent) / 100 + amount {
                    growing.push((server, name));
                }
            }
        }
        assert!(growing.is_empty(), "{growing:?}");
    }
}
