//! Network partitions, by network namespaces: the side with the authority keeps serving, the other one stops.
//!
//! Two idle processes hold one namespace each, connected by a pair of virtual network interfaces. All of these
//! disappear when the processes end.

use super::harness::Home;
use crate::tools::run;
use crate::util::{Server, larder, wait_for, wait_within};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::os::fd::AsFd;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

/// 5 times the duration of a lease, and the maximum time until lost slots are served again.
const LEASE: Duration = Duration::from_millis(5 * 1500);
/// A MAC address that no interface has: frames to it are lost.
pub const NOBODY: &str = "02:00:00:00:00:01";

pub const HOSTS: [&str; 3] = ["10.77.0.1", "10.77.0.2", "10.77.0.3"];

/// A side of the partition, with its own network namespace.
pub struct Side {
    holder: Child,
    pub host: &'static str,
}

impl Drop for Side {
    fn drop(&mut self) {
        self.holder.kill().ok();
        self.holder.wait().ok();
    }
}

impl Side {
    /// Returns `None` if namespaces are not permitted.
    pub fn new(host: &'static str) -> Option<Side> {
        let mut holder = Command::new("unshare");
        // The process ends when its input is closed, that is, with the test.
        holder.args(["--net", "sh", "-c", "echo ready; read -r _"]);
        holder.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut holder = holder.spawn().ok()?;
        let mut word = [0; 6];
        let is_ready = std::io::Read::read_exact(holder.stdout.as_mut()?, &mut word).is_ok();
        let side = Side { holder, host };
        is_ready.then_some(side)
    }

    /// Returns the process that holds the namespace.
    pub fn pid(&self) -> u32 {
        self.holder.id()
    }

    /// Returns the command `larder args...`, run on this side.
    pub fn larder(&self, args: &[&str]) -> Command {
        // `larder` removes settings from the environment.
        let clean = larder(args);
        let mut command = self.command(env!("CARGO_BIN_EXE_larder"), args);
        for (name, value) in clean.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
    }

    /// Returns a command that runs on this side.
    fn command(&self, program: &str, args: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &self.holder.id().to_string(), program]).args(args);
        command
    }

    /// Returns the file with which a thread can [`enter`] this side.
    pub fn door(&self) -> Arc<File> {
        Arc::new(File::open(format!("/proc/{}/ns/net", self.holder.id())).unwrap())
    }

    /// Runs `ip` on this side. Returns whether it succeeded.
    pub fn ip(&self, args: &[&str]) -> bool {
        let output = self.command("ip", args).output();
        output.is_ok_and(|output| output.status.success())
    }

    /// Returns the address at which the member with this number listens for others.
    pub fn control(&self, number: usize) -> String {
        format!("{}:{}", self.host, 17000 + number)
    }

    /// Starts a member that listens on this side.
    pub fn member(&self, home: &Home, role: &str, number: usize, join: Option<&str>) -> Server {
        self.member_with(home, role, number, join, &[])
    }

    /// The same with further flags.
    pub fn member_with(
        &self,
        home: &Home,
        role: &str,
        number: usize,
        join: Option<&str>,
        flags: &[&str],
    ) -> Server {
        let (resp, control) = (format!("{}:{}", self.host, 7000 + number), self.control(number));
        let (key, data) = (home.key(), home.path(&format!("{role}-{number}")));
        let mut args = vec![role, &resp, "--cluster-addr", &control, "--cluster-key-file", &key];
        args.extend(["--data-dir", &data, "--protected-mode", "no"]);
        if role == "node" {
            args.extend(["--maxmemory", "100mb"]);
        }
        if let Some(join) = join {
            args.extend(["--join", join]);
        }
        args.extend(flags);
        Server::spawn_command(self.larder(&args))
    }

    /// Returns the reply of a server to a client on this side.
    pub fn ask(&self, server: &Server, args: &[&str]) -> String {
        let port = server.port.to_string();
        let all = [&["-h", &server.host, "-p", &port], args].concat();
        let output = run(&mut self.command("redis-cli", &all), b"");
        output.out.trim_end().to_owned()
    }
}

/// Moves this thread to a side: it opens all further sockets there.
pub fn enter(door: &File) {
    let kind = Some(LinkNameSpaceType::Network);
    move_into_link_name_space(door.as_fd(), kind).unwrap();
}

/// Returns two connected networks.
pub fn networks() -> (Side, Side) {
    let [here, there] =
        ["10.77.0.1", "10.77.0.2"].map(|host| Side::new(host).expect("namespaces are permitted"));
    let peer = there.holder.id().to_string();
    let is_made = here
        .ip(&["link", "add", "wire", "type", "veth", "peer", "name", "wire", "netns", &peer])
        && [&here, &there].iter().all(|side| {
            side.ip(&["addr", "add", &format!("{}/24", side.host), "dev", "wire"])
                && side.ip(&["link", "set", "wire", "up"])
                && side.ip(&["link", "set", "lo", "up"])
        });
    assert!(is_made, "`ip` cannot connect the namespaces");
    (here, there)
}

#[track_caller]
pub fn ip(side: &Side, line: &str) {
    assert!(side.ip(&line.split(' ').collect::<Vec<&str>>()), "ip {line}");
}

/// Returns machines with a wire between any two. Packets that are routed by table 9 are lost.
pub fn three_machines() -> [Side; 3] {
    let sides = HOSTS.map(|host| Side::new(host).expect("namespaces are permitted"));
    for (at, side) in sides.iter().enumerate() {
        let next = &sides[(at + 1) % 3];
        ip(side, &format!("link add name next type veth peer name previous netns {}", next.pid()));
        for (from, wire, to) in [(side, "next", next), (next, "previous", side)] {
            ip(from, &format!("addr add {} peer {} dev {wire}", from.host, to.host));
            ip(from, &format!("link set dev {wire} up"));
        }
        ip(side, "link set lo up");
        ip(side, &format!("neigh add 10.77.0.99 lladdr {NOBODY} dev next nud permanent"));
        ip(side, "route add default via 10.77.0.99 dev next onlink table 9");
    }
    sides
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn the_side_without_the_authority_stops() {
    let (here, there) = networks();
    let home = Home::new();
    let authority =
        here.member_with(&home, "coordinator", 0, None, &["--cluster-node-timeout", "3000"]);
    let join = Some("10.77.0.1:17000");
    let near = here.member(&home, "node", 1, join);
    let far = there.member(&home, "node", 2, join);
    let follower = there.member(&home, "coordinator", 3, join);
    let keys: Vec<String> = (0..20).map(|number| format!("key:{number}")).collect();
    let all = |side: &Side, server: &Server| -> Vec<String> {
        let line: String = keys.iter().map(|key| format!("GET {key}\n")).collect();
        let port = server.port.to_string();
        let mut command = side.command("redis-cli", &["-h", &server.host, "-p", &port]);
        run(&mut command, line.as_bytes())
            .out
            .lines()
            .filter(|line| !line.is_empty())
            .map(str::to_owned)
            .collect()
    };
    let is_shared = || {
        let told = here.ask(&authority, &["LARDER", "CLUSTER"]);
        let told: serde_json::Value = serde_json::from_str(&told).unwrap();
        super::harness::is_settled(&told, 2)
    };
    wait_for("both nodes share the slots", is_shared);
    for key in &keys {
        wait_for("it is written", || there.ask(&follower, &["SET", key, "old"]) == "OK");
    }
    let old = |replies: &[String]| replies.iter().filter(|reply| *reply == "old").count();
    assert_eq!(old(&all(&here, &authority)), keys.len());
    let on_far = old(&all(&there, &far));
    assert!((1..keys.len()).contains(&on_far), "{on_far} keys are on the far side");

    // The interface goes down, which does not close any connection.
    assert!(here.ip(&["link", "set", "wire", "down"]));
    let is_down = |replies: &[String]| replies.iter().all(|reply| reply.starts_with("CLUSTERDOWN"));
    wait_within("the far node stops", LEASE, || old(&all(&there, &far)) == 0);
    wait_within("the far coordinator says so", LEASE, || is_down(&all(&there, &follower)));
    for key in &keys {
        wait_for("the near side goes on", || here.ask(&authority, &["SET", key, "new"]) == "OK");
    }
    assert!(is_down(&all(&there, &follower)));
    assert_eq!(old(&all(&here, &authority)), 0);
    assert_eq!(here.ask(&near, &["DBSIZE"]), keys.len().to_string());

    assert!(here.ip(&["link", "set", "wire", "up"]));
    wait_for("both nodes share the slots again", || {
        assert_eq!(old(&all(&there, &far)) + old(&all(&there, &follower)), 0);
        is_shared()
    });
    assert_eq!(old(&all(&there, &far)) + old(&all(&there, &follower)), 0);
}
