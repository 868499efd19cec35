//! Starts members of a cluster, each a process with its own directory, and waits until they agree on a state.

use crate::util::{Conn, Server, Settled, Value, free_addr, larder, larder_of, ok, wait_for};
use serde_json::Value as Json;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use tempfile::TempDir;

/// What the members of a cluster share: the key, and a place for their directories.
pub struct Home {
    pub dir: TempDir,
    /// The program with which members are started.
    pub program: String,
    /// Its further variables, for nodes.
    pub environment: Vec<(&'static str, PathBuf)>,
    disks: Option<Mutex<Vec<SmallDisk>>>,
}

/// A small file system. It is mounted in the namespace of a process that ends with the test, and outlives members.
pub struct SmallDisk {
    holder: Child,
    pub path: String,
}

impl SmallDisk {
    fn mount(directory: &str) -> Option<SmallDisk> {
        SmallDisk::mount_sized(directory, "1m")
    }

    pub fn mount_sized(directory: &str, size: &str) -> Option<SmallDisk> {
        SmallDisk::mount_with(directory, size, "true")
    }

    /// Mounts one that looks like a disk to `maxdisk`, which refuses a tmpfs.
    pub fn mount_as_disk(directory: &str, size: &str) -> Option<SmallDisk> {
        let overlay = r#"cd "$0" && mkdir l u w && mount -t overlay -o lowerdir=l,upperdir=u,workdir=w overlay "$0""#;
        SmallDisk::mount_with(directory, size, overlay)
    }

    fn mount_with(directory: &str, size: &str, then: &str) -> Option<SmallDisk> {
        let script =
            &format!("mount -t tmpfs -o size=$1 tmpfs \"$0\" && {then} && echo && exec cat");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script, directory, size]);
        let holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().ok()?;
        let mut disk = SmallDisk { path: format!("/proc/{}/root{directory}", holder.id()), holder };
        disk.holder.stdout.take()?.read_exact(&mut [0]).ok()?;
        Some(disk)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // This closes its input first.
        self.holder.wait().ok();
    }
}

impl Home {
    pub fn new() -> Home {
        let program = crate::util::program();
        let home = Home {
            dir: tempfile::tempdir().unwrap(),
            program,
            environment: Vec::new(),
            disks: None,
        };
        let made = larder(&["cluster", "keygen", &home.key()]).output().unwrap();
        assert!(made.status.success(), "{made:?}");
        home
    }

    pub fn path(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    pub fn key(&self) -> String {
        self.path("key")
    }

    /// Returns the command line of a member. Its directory is named by `role` and a number.
    fn args(&self, role: &str, join: &[&str], extra: &[&str]) -> Vec<String> {
        let number = std::fs::read_dir(self.dir.path()).unwrap().count();
        let mut data = self.path(&format!("{role}-{number}"));
        std::fs::create_dir(&data).unwrap();
        if let Some(disks) = self.disks.as_ref().filter(|_| role == "coordinator") {
            let disk = SmallDisk::mount(&data).unwrap();
            data = format!("{}/data", disk.path);
            std::fs::create_dir(&data).unwrap();
            disks.lock().unwrap().push(disk);
        }
        let (key, join) = (self.key(), join.join(","));
        let (addr, control) = (free_addr(), free_addr());
        let mut args = vec![role, &addr, "--cluster-addr", &control];
        args.extend(["--cluster-key-file", &key, "--data-dir", &data]);
        if !join.is_empty() {
            args.extend(["--join", &join]);
        }
        // Without this, the shares would depend on the free memory of the machine.
        if role == "node" && !extra.contains(&"--maxmemory") {
            args.extend(["--maxmemory", "100mb"]);
        }
        args.extend(extra);
        args.into_iter().map(str::to_owned).collect()
    }

    /// Starts a coordinator that joins at these addresses. Without any, it is the authority.
    pub fn coordinator(&self, join: &[&str], extra: &[&str]) -> Member {
        Member::start(&self.program, self.args("coordinator", join, extra))
    }

    /// Starts a coordinator that listens for members at an address which `join` may name.
    pub fn coordinator_at(&self, control: &str, join: &[&str], extra: &[&str]) -> Member {
        let mut args = self.args("coordinator", join, extra);
        control.clone_into(&mut args[3]);
        Member::start(&self.program, args)
    }

    pub fn node(&self, join: &[&str], extra: &[&str]) -> Member {
        Member::start_in(&self.program, self.args("node", join, extra), self.environment.clone())
    }

    /// Lets all further coordinators have their directory on a small file system of their own. Returns false if this
    /// system does not permit it.
    pub fn use_small_disks(&mut self) -> bool {
        self.disks = SmallDisk::mount(&self.path("")).map(|_| Mutex::default());
        self.disks.is_some()
    }

    /// Starts a new node that listens for clients at the address of a former one.
    pub fn node_at(&self, addr: &str, join: &[&str], extra: &[&str]) -> Member {
        let mut args = self.args("node", join, extra);
        addr.clone_into(&mut args[1]);
        Member::start(&self.program, args)
    }
}

/// A process of a cluster, which can be restarted as the same member.
pub struct Member {
    pub server: Server,
    /// The address at which it listens for other members.
    pub control: String,
    pub id: String,
    pub fingerprint: String,
    pub data: String,
    /// The program with which to restart it.
    pub program: String,
    args: Vec<String>,
    environment: Vec<(&'static str, PathBuf)>,
}

impl Member {
    fn start(program: &str, args: Vec<String>) -> Member {
        Member::start_in(program, args, Vec::new())
    }

    fn start_in(
        program: &str,
        mut args: Vec<String>,
        environment: Vec<(&'static str, PathBuf)>,
    ) -> Member {
        let server = spawn(program, &args, &environment);
        let line = server.stdout.iter().find(|line| line.starts_with("member "));
        let line = line.unwrap_or_else(|| panic!("no line of a member: {:?}", server.stdout));
        let words: Vec<&str> = line.split([' ', ',']).filter(|word| !word.is_empty()).collect();
        let [_, control, _, id, _, _, fingerprint] = words[..] else { panic!("{line}") };
        let (control, id) = (control.to_owned(), id.to_owned());
        let fingerprint = fingerprint.to_owned();
        // After a restart it listens at the same addresses, where others know it.
        args[1].clone_from(&server.addr);
        args[3].clone_from(&control);
        let data = args[7].clone();
        let program = program.to_owned();
        Member { server, control, id, fingerprint, data, program, args, environment }
    }

    /// Restarts the member at the same addresses, after it has ended.
    pub fn restart(&mut self) {
        self.server = spawn(&self.program, &self.args, &self.environment);
        let line = self.server.stdout.iter().find(|line| line.starts_with("member ")).unwrap();
        assert!(line.contains(&self.control) && line.contains(&self.id), "{line}");
    }

    /// Restarts the member at the same addresses and with its directory, to join others than before. A node gets a new id.
    pub fn restart_to_join(&mut self, join: &str) {
        if let Some(at) = self.args.iter().position(|arg| arg == "--join") {
            self.args.drain(at..at + 2);
        }
        self.args.extend(["--join", join].map(str::to_owned));
        *self = Member::start(&self.program.clone(), self.args.clone());
    }

    /// Starts a new member at the same addresses, after the last one has ended and lost its directory.
    pub fn restart_without_data(&mut self) {
        self.remove_data();
        *self = Member::start(&self.program.clone(), self.args.clone());
    }

    /// Starts a second process with this member's id, at other addresses and in the new directory `data`.
    pub fn start_copy(&self, data: &str) -> Member {
        let copied = Command::new("cp").args(["-R", &self.data, data]).status().unwrap();
        assert!(copied.success());
        let mut args = self.args.clone();
        (args[1], args[3], args[7]) = (free_addr(), free_addr(), data.to_owned());
        Member::start(&self.program, args)
    }

    /// Empties the directory of a member that has ended.
    pub fn remove_data(&self) {
        std::fs::remove_dir_all(&self.data).unwrap();
        std::fs::create_dir(&self.data).unwrap();
    }

    /// Fills the file system of a member that was started on a small one. Returns the file to remove afterwards.
    pub fn fill_disk(&self) -> PathBuf {
        assert!(self.data.starts_with("/proc/"), "{} is not on a small disk", self.data);
        let filler = PathBuf::from(&self.data).join("filler");
        let mut file = std::fs::File::create(&filler).unwrap();
        let mut size = 256 << 10;
        while size > 0 {
            // Write as much as fits.
            if file.write_all(&vec![b'x'; size]).is_err() {
                size /= 2;
            }
        }
        filler
    }

    /// Returns the reply to `LARDER CLUSTER`.
    pub fn overview(&self) -> Json {
        overview(&mut self.server.conn())
    }

    /// Waits until a line with all these words is logged.
    #[track_caller]
    pub fn wait_logged(&self, words: &[&str]) {
        self.server.wait_logged(words);
    }
}

fn spawn(program: &str, args: &[String], environment: &[(&str, PathBuf)]) -> Server {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let mut command = larder_of(program, &args);
    command.envs(environment.iter().cloned());
    Server::spawn_command(command)
}

/// Returns the reply to `LARDER CLUSTER` on this connection.
pub fn overview(conn: &mut Conn) -> Json {
    let reply = conn.cmd("LARDER CLUSTER");
    serde_json::from_str(&reply.text()).unwrap_or_else(|error| panic!("{error}: {reply:?}"))
}

/// Returns the number of slots of each node in this table.
pub fn shares(overview: &Json) -> Vec<(String, u64)> {
    let nodes = overview["nodes"].as_array().unwrap();
    let share =
        |node: &Json| (node[0]["id"].as_str().unwrap().to_owned(), node[1].as_u64().unwrap());
    nodes.iter().map(share).collect()
}

/// Returns whether a coordinator's overview shows a settled cluster of this number of owners.
pub fn is_settled(overview: &Json, owners: usize) -> bool {
    Settled::owners(owners).flaw(overview).is_none()
}

/// A cluster of nodes and one coordinator, the authority. Others may join.
pub struct Cluster {
    /// The first one is the authority.
    pub coordinators: Vec<Member>,
    pub nodes: Vec<Member>,
    pub home: Home,
}

impl Cluster {
    /// Starts a cluster, and waits until it has settled.
    pub fn start(nodes: usize) -> Cluster {
        Cluster::start_with(nodes, 0)
    }

    /// Starts a cluster with additional coordinators that follow the authority.
    pub fn start_with(nodes: usize, followers: usize) -> Cluster {
        Cluster::start_in(Home::new(), nodes, followers)
    }

    /// The same with a prepared home.
    pub fn start_in(home: Home, nodes: usize, followers: usize) -> Cluster {
        let authority = home.coordinator(&[], &[]);
        let mut cluster = Cluster { coordinators: vec![authority], nodes: Vec::new(), home };
        for _ in 0..nodes {
            cluster.add_node();
        }
        for _ in 0..followers {
            let join = cluster.authority().control.clone();
            let follower = cluster.home.coordinator(&[&join], &[]);
            cluster.coordinators.push(follower);
        }
        cluster.wait_settled(nodes);
        cluster
    }

    pub fn authority(&self) -> &Member {
        &self.coordinators[0]
    }

    /// Returns a connection to the authority.
    pub fn conn(&self) -> Conn {
        self.authority().server.conn()
    }

    /// Sets `cluster-node-timeout`.
    pub fn wait_for_silent_nodes(&self, ms: u64) {
        let (mut conn, request) = (self.conn(), format!("CONFIG SET cluster-node-timeout {ms}"));
        wait_for("it is set", || conn.cmd(&request) == Value::Simple("OK".into()));
    }

    /// Keeps the coordinators from taking a busy machine for a failure.
    pub fn patient(self) -> Cluster {
        for coordinator in &self.coordinators {
            assert_eq!(coordinator.server.conn().cmd("CONFIG SET backend-timeout-ms 8000"), ok());
        }
        self
    }

    /// Keeps owners from dropping their standbys on a busy machine.
    pub fn with_patient_owners(self) -> Cluster {
        assert_eq!(self.conn().cmd("CONFIG SET standby-timeout 8000"), ok());
        self
    }

    /// Starts another node, which joins at the authority.
    pub fn add_node(&mut self) {
        let join = self.authority().control.clone();
        self.nodes.push(self.home.node(&[&join], &[]));
    }

    /// Waits until the cluster has settled with this number of owners, at every coordinator.
    #[track_caller]
    pub fn wait_settled(&self, owners: usize) {
        let settled = Settled::owners(owners).with_coordinators(self.coordinators.len());
        settled.wait(self.coordinators.iter().map(|member| &member.server));
    }

    /// Also waits until this number of standbys are in sync, and every node knows it. All nodes must run.
    #[track_caller]
    pub fn wait_settled_with_standbys(&self, owners: usize, standbys: usize) {
        let settled = Settled::owners(owners).with_coordinators(self.coordinators.len());
        let members = self.coordinators.iter().chain(&self.nodes);
        settled.with_standbys(standbys).wait(members.map(|member| &member.server));
    }

    /// Stores the keys `small:0`, `small:1` and so on, each with its number as value.
    pub fn store_small_keys(&self, count: usize) {
        let mut conn = self.conn();
        for first in (0..count).step_by(500) {
            let pairs = (first..count.min(first + 500)).map(|n| format!(" small:{n} {n}"));
            assert_eq!(conn.cmd(&format!("MSET{}", pairs.collect::<String>())).text(), "OK");
        }
    }

    /// Checks that these keys have their values.
    #[track_caller]
    pub fn assert_small_keys(&self, count: usize) {
        let mut conn = self.conn();
        for first in (0..count).step_by(500) {
            let numbers = first..count.min(first + 500);
            let names: String = numbers.clone().map(|n| format!(" small:{n}")).collect();
            for (n, value) in numbers.zip(conn.cmd(&format!("MGET{names}")).items()) {
                assert_eq!(*value, Value::Bulk(n.to_string().as_bytes().into()), "small:{n}");
            }
        }
    }

    /// Stores keys, each with its name as value, until each node has `count` of them. Returns them by node.
    pub fn owned_keys(&self, prefix: &str, count: usize) -> Vec<Vec<String>> {
        let mut conn = self.conn();
        let all = (0..100 * count).map(|number| format!("{prefix}:{number}"));
        let all: Vec<String> = all.collect();
        for keys in all.chunks(100) {
            let pairs: Vec<String> = keys.iter().map(|key| format!("{key} {key}")).collect();
            assert_eq!(conn.cmd(&format!("MSET {}", pairs.join(" "))), Value::Simple("OK".into()));
        }
        let keys_of = |node: &Member| {
            let held = node.server.conn().cmd(&format!("KEYS {prefix}:*"));
            let mut keys: Vec<String> = held.items().iter().map(Value::text).collect();
            assert!(keys.len() >= count, "an even table: {}", keys.len());
            // A node lists them by slot.
            keys.sort();
            keys.truncate(count);
            keys
        };
        self.nodes.iter().map(keys_of).collect()
    }
}

impl Member {
    /// Waits until the cluster has settled with this number of owners, at this coordinator.
    #[track_caller]
    pub fn wait_settled(&self, owners: usize) {
        wait_settled(&self.server, owners);
    }
}

/// Does the same for any server.
#[track_caller]
pub fn wait_settled(coordinator: &Server, owners: usize) {
    Settled::owners(owners).wait([coordinator]);
}

/// Runs `larder cluster status addr`. Returns its exit code and its output.
pub fn cluster_status(addr: &str) -> (Option<i32>, String) {
    let output = larder(&["cluster", "status", addr]).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

/// Runs `larder cluster args...`, which must succeed. Returns its output.
#[track_caller]
pub fn cluster_command(args: &[&str]) -> String {
    let mut command: Command = larder(&[&["cluster"], args].concat());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}
