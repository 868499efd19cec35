//! Measures how much more CPU time the process could get.

use rustix::thread::{CpuSet, sched_getaffinity};

/// The times so far of the cores that the process may run on, in hundredths of a second.
#[derive(Clone, Copy)]
pub(super) struct Cores {
    count: usize,
    /// How many of them it may use at once: fewer if its cgroup has a CPU quota.
    quota: usize,
    idle: u64,
    total: u64,
}

impl Cores {
    pub(super) fn now() -> Option<Self> {
        let stat = std::fs::read_to_string("/proc/stat").ok()?;
        let set = sched_getaffinity(None).ok();
        let is_allowed = |&core: &usize| set.as_ref().is_none_or(|set| set.is_set(core));
        let allowed: Vec<usize> = (0..CpuSet::MAX_CPU).filter(is_allowed).collect();
        let quota = std::thread::available_parallelism().map_or(1, usize::from);
        Some(Cores::parse(&stat, &allowed, quota))
    }

    fn parse(stat: &str, allowed: &[usize], quota: usize) -> Self {
        let mut cores: Vec<_> = stat.lines().filter_map(parse_core).collect();
        // Some containers are shown only their own cores, under other numbers.
        if cores.len() > allowed.len() {
            cores.retain(|(core, ..)| allowed.contains(core));
        }
        let idle = cores.iter().map(|(_, idle, _)| idle).sum();
        let total = cores.iter().map(|(.., total)| total).sum();
        Cores { count: cores.len(), quota, idle, total }
    }

    /// Returns the number of cores that were to spare since `before`, while the process used `used`.
    pub(super) fn spare(self, before: Self, used: f64) -> Option<f64> {
        if self.quota < self.count {
            // A container competes for its quota even if others keep the host busy.
            return Some((self.quota as f64 - used).max(0.0));
        }
        let idle = self.idle.saturating_sub(before.idle);
        let total = self.total.saturating_sub(before.total);
        (total > 0).then(|| idle as f64 / total as f64 * self.count as f64)
    }
}

/// Returns the number, idle time and total time of a core, from its line in `/proc/stat`.
fn parse_core(line: &str) -> Option<(usize, u64, u64)> {
    let (core, times) = line.strip_prefix("cpu")?.split_once(' ')?;
    // user, nice, system, idle, iowait, irq, softirq, steal; the first two include guest time.
    let times: Vec<u64> =
        times.split_whitespace().take(8).map_while(|time| time.parse().ok()).collect();
    Some((core.parse().ok()?, times.get(3)? + times.get(4)?, times.iter().sum()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what a process that uses one core has to spare, if the cores of the host are idle for these percentages.
    fn spare(idle: &[u64], allowed: &[usize], quota: usize) -> Option<f64> {
        let mut stat = "cpu  9 9 9 9 9 9 9 9 9 9\n".to_owned();
        for (core, idle) in idle.iter().enumerate() {
            stat += &format!("cpu{core} {} 0 0 {idle} 0 0 0 0 7 7\n", 100 - idle);
        }
        Cores::parse(&stat, allowed, quota).spare(Cores::parse("", allowed, quota), 1.0)
    }

    #[test]
    fn only_the_cores_of_the_process_count() {
        assert_eq!(spare(&[0, 50, 50, 100], &[0, 1, 2, 3], 4), Some(2.0));
        assert_eq!(spare(&[0, 0, 0, 0, 0, 100], &[4, 5], 2), Some(1.0));
        assert_eq!(spare(&[100, 100, 0, 0], &[2, 3], 2), Some(0.0));
        assert_eq!(spare(&[0, 100], &[8, 9], 2), Some(1.0));
        assert_eq!(spare(&[], &[0], 1), None);
        assert!(Cores::now().unwrap().count > 0);
    }

    #[test]
    fn a_container_has_the_rest_of_its_quota() {
        let all: Vec<usize> = (0..64).collect();
        assert_eq!(spare(&[5; 64], &all, 4), Some(3.0));
        assert_eq!(spare(&[95; 64], &all, 1), Some(0.0));
    }
}
