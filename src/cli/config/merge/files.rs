//! Decides where a process keeps its keys, and which files of Redis it looks at.

use super::Merger;
use crate::cli::config::redis;
use crate::config::DEFAULT_PORT;
use crate::dump::aof::RedisFiles;
use crate::persistence;
use std::path::{Path, PathBuf};

impl Merger<'_> {
    fn set_default(&mut self, name: &str, path: &Path) {
        if self.get(name).is_none() {
            self.file.content.values.insert(name.to_owned(), path.display().to_string());
        }
    }

    fn has_log(&self) -> bool {
        self.get("appendonly").is_some_and(|it| it.eq_ignore_ascii_case("yes"))
    }

    /// Returns whether `save ""` turns snapshots off.
    fn is_off(&self) -> bool {
        !self.has_log() && self.get("save").is_some_and(|rules| rules.trim().is_empty())
    }

    /// Returns whether other machines may rely on this server.
    fn is_member(&self) -> bool {
        ["join", "cluster-key-file", "data-dir"].iter().any(|name| self.has(name))
    }

    /// Returns the folder of a server without `dir`. It is named after the place where clients find the server, so a
    /// server that picks a free port has none.
    fn own_folder(&self, base: &Path) -> Option<PathBuf> {
        let port = self.get("port").map_or(DEFAULT_PORT.to_string(), str::to_owned);
        let ports = [Some(port.as_str()), self.get("tls-port")].into_iter().flatten();
        let name = match ports.filter_map(|port| port.trim().parse().ok()).find(|&it: &u16| it != 0)
        {
            Some(port) => port.to_string(),
            None => self.get("unixsocket")?.trim_start_matches('/').replace('/', "-"),
        };
        let folder = base.join(format!("larder-{name}"));
        // Up to 0.4.0, `save` and `appendonly` have put the files directly into the working directory.
        let is_in_base = (self.has("save") || self.has_log()) && persistence::is_used(base);
        let is_needed = !is_in_base && (!self.is_off() || self.is_member());
        (is_needed || persistence::is_used(&folder)).then_some(folder)
    }

    /// Derives `snapshot-dir` and `save` from `dir`, and the reverse. `base` is the working directory.
    pub(super) fn choose_files(&mut self, base: &Path) {
        if self.role.get_name() == "coordinator" {
            return;
        }
        let is_server = self.role.get_name() == "server";
        let named = self.get("dir").or(self.get("snapshot-dir"));
        let folder = (is_server && named.is_none()).then(|| self.own_folder(base)).flatten();
        let dir_of_redis = named.map_or(base.to_owned(), |dir| base.join(dir));
        let dir = folder.clone().unwrap_or(dir_of_redis.clone());
        let has_dir = self.has("dir") || folder.is_some();
        let dump_name = self.get("dbfilename").unwrap_or("dump.rdb").to_owned();
        let manual = dir_of_redis.join(&dump_name).with_added_extension("snapshot");
        let (manual, dump) =
            (RedisFiles::Manual(manual), self.redis_files(&dir_of_redis, &dump_name));
        let wants_snapshots = match self.is_off() {
            // Redis loads what is there even without rules.
            true => {
                self.has("dir") && dump.path().is_file() || has_dir && persistence::is_used(&dir)
            }
            false => has_dir || self.has("save") || self.has_log(),
        };
        if wants_snapshots && self.get("snapshot-dir").is_none() {
            self.turn_snapshots_on(&dir);
        }
        // Cold values go to `dir` even if no snapshots do.
        if has_dir && !self.has("snapshot-dir") {
            self.set_default("disk-dir", &dir);
        }
        if is_server {
            if has_dir
                && !self.has("snapshot-dir")
                && (self.has("join") || self.has("cluster-key-file"))
            {
                self.set_default("data-dir", &dir.join("member"));
            }
            self.file.content.named_snapshot =
                Some(dir.join(&dump_name).with_added_extension("snapshot"));
            self.file.content.dump_of_jobs = Some(dir_of_redis.join(&dump_name));
            self.file.content.has_dump_of_jobs = dir_of_redis.join(&dump_name).is_file();
        }
        if (self.is_lone_node() || is_server && !self.has("join")) && self.has("snapshot-dir") {
            // A server decides on the snapshots among these files when it checks its other files.
            self.file.content.dump = if (!is_server || folder.is_some())
                && manual.is_newer_than(&dump)
            {
                Some(manual)
            } else {
                Some(dump).filter(|dump| !is_server || !persistence::is_snapshot_file(dump.path()))
            };
            return;
        }
        if is_server && self.get("snapshot-dir").is_none() {
            // One file cannot hold the keys of a server that others may join.
            if !self.is_member() {
                self.file.content.saves_manually = true;
                self.file.content.dump = manual.path().is_file().then_some(manual);
            }
            if has_dir {
                self.set_default("snapshot-dir", &dir);
                self.file.content.opens_directory_on_demand = true;
            }
        }
        if dump.path().is_file() && !persistence::is_used(&dir) {
            let path = dump.path().display();
            let by = if is_server && !self.has("join") { "`--dir .`" } else { "`larder import`" };
            self.file.content.remarks.push(format!("{path} is not loaded: {by} does that."));
        }
    }

    fn redis_files(&self, dir: &Path, dump_name: &str) -> RedisFiles {
        let name = self.get("appendfilename").unwrap_or("appendonly.aof");
        let parts = dir.join(self.get("appenddirname").unwrap_or("appendonlydir"));
        let logs = [parts.join(format!("{name}.manifest")), dir.join(name)];
        RedisFiles::choose(dir.join(dump_name), logs, self.has_log())
    }

    fn turn_snapshots_on(&mut self, dir: &Path) {
        if self.get("save").is_none() {
            self.file.content.values.insert("save".to_owned(), redis::SAVE.to_owned());
            self.file.content.has_default_save = true;
        }
        self.set_default("snapshot-dir", dir);
        self.file.content.remarks.extend((!self.is_brief).then(|| {
            format!(
                "Snapshots go to {}, also at a stop; `snapshot-dir \"\"` turns them off.",
                dir.display()
            )
        }));
    }
}
