//! The memory limit that cgroups, v2 or v1, set for the process.

use std::fs;
use std::path::Path;

/// Returns the lowest limit of the process's cgroup and its ancestors. `root` contains `proc` and `sys`.
pub(super) fn memory_limit(root: &Path) -> Option<u64> {
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
    let mut limits = Vec::new();
    for line in read("proc/self/cgroup").lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
        let (mount, files): (&str, &[&str]) = match controllers {
            // Above `memory.high` a process is not killed, but throttled until it hardly runs.
            "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            other if other.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => continue,
        };
        let mut path = Some(path.trim_end_matches('/'));
        while let Some(group) = path {
            for file in files {
                limits.extend(read(&format!("{mount}{group}/{file}")).trim().parse::<u64>());
            }
            // Under v1, a container cannot see the ancestors of its cgroup, but this line has their lowest limit.
            let statistics = read(&format!("{mount}{group}/memory.stat"));
            let inherited =
                statistics.lines().find_map(|it| it.strip_prefix("hierarchical_memory_limit "));
            limits.extend(inherited.and_then(|it| it.parse::<u64>().ok()));
            path = group.rfind('/').map(|end| &group[..end]);
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        };
        write("proc/self/cgroup", groups);
        files.iter().for_each(|(path, text)| write(&format!("sys/fs/cgroup/{path}"), text));
        memory_limit(root.path())
    }

    #[test]
    fn the_lowest_of_all_limits_counts() {
        let of = |max, high, above| {
            let files =
                [("a/b/memory.max", max), ("a/b/memory.high", high), ("a/memory.high", above)];
            limit("0::/a/b", &files)
        };
        assert_eq!(of("max", "max", "max"), None);
        assert_eq!(of("max", "256", "max"), Some(256));
        assert_eq!(of("512", "256", "max"), Some(256));
        assert_eq!(of("128", "256", "max"), Some(128));
        assert_eq!(of("512", "256", "64"), Some(64));
    }

    #[test]
    fn a_limit_above_a_container_counts_under_v1() {
        let files = [
            ("memory/memory.limit_in_bytes", "9223372036854771712"),
            (
                "memory/memory.stat",
                "cache 0\nhierarchical_memory_limit 1073741824\nhierarchical_memsw_limit 5",
            ),
        ];
        assert_eq!(limit("9:memory:/ecs/task/container", &files), Some(1 << 30));
    }

    #[test]
    fn a_container_sees_its_cgroup_as_the_root() {
        assert_eq!(limit("0::/", &[("memory.high", "256")]), Some(256));
        let groups = "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1";
        assert_eq!(limit(groups, &[("memory/memory.limit_in_bytes", "256")]), Some(256));
    }
}
