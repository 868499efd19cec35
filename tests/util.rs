//! Helpers for all integration tests: real server processes, and RESP connections to them.
//!
//! A [`Server`] is a process of the real binary (or of redis-server, the oracle). It ends when it is dropped, and also
//! when the test process ends in any way. A [`Conn`] is a blocking connection. It has its own parser, so that the tests
//! share no code with the tested program.

mod backend;
pub mod busy;
mod conn;
mod executables;
pub mod fills;
pub mod http;
mod keys;
mod login;
mod ports;
pub mod prometheus;
mod settled;
pub mod terminal;
mod value;

pub use backend::backend;
pub use conn::{Conn, request};
pub use executables::{executable, preload_library};
pub use keys::keys;
pub use login::{introduce, prove};
pub use ports::{free_addr, free_port, free_ports};
pub use settled::{Settled, ask_overview};
pub use value::{NOISE, Value, noise, ok};

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The limit for all that must happen eventually. Only a failing test waits this long, so it allows for a busy machine.
pub const EVENTUALLY: Duration = Duration::from_secs(60);
/// Long timeouts for nodes.
const PATIENT: [(&str, &str); 2] =
    [("LARDER_BACKEND_TIMEOUT_MS", "8000"), ("LARDER_CONNECT_TIMEOUT_MS", "4000")];

/// A running server process, which is stopped when this is dropped.
pub struct Server {
    /// `host:port` from the first server line; for `up`, that of the coordinator.
    pub addr: String,
    pub host: String,
    pub port: u16,
    /// Addresses from the `node` lines (several for `up`).
    pub nodes: Vec<String>,
    /// Addresses from the `standby` lines of `up`.
    pub standbys: Vec<String>,
    /// The lines that it printed until it was ready.
    pub stdout: Vec<String>,
    child: Child,
    watchdog: Child,
    logged: Arc<Mutex<Vec<u8>>>,
    /// Its own working directory, since a server would load a snapshot that another one has left there, and the directory
    /// for cold values.
    directories: Vec<tempfile::TempDir>,
}

impl Server {
    /// Starts `larder node ADDRESS args...`.
    pub fn node(args: &[&str]) -> Server {
        Server::spawn(&[&["node", &free_addr()], args].concat())
    }

    /// Starts `larder coordinator ADDRESS NODE... args...`, with long timeouts for nodes unless the arguments set
    /// others.
    pub fn coordinator(nodes: &[&Server], args: &[&str]) -> Server {
        let addresses: Vec<&str> = nodes.iter().map(|node| node.addr.as_str()).collect();
        Server::spawn_patient(&[&["coordinator", &free_addr()], &addresses[..], args].concat())
    }

    /// Starts `larder up --port 0 args...`, also with long timeouts for nodes.
    pub fn up(args: &[&str]) -> Server {
        Server::spawn_patient(&[&["up", "--port", "0"], args].concat())
    }

    /// Starts a lone `larder server`. It gets its own loopback address, since the ports of its members may be those of
    /// other tests.
    pub fn lone(args: &[&str]) -> Server {
        let [high, low] = free_port().to_be_bytes();
        let host = format!("127.{high}.{low}.1");
        let mut command = larder(&["server", "--bind", &host, "--port", "7379", "--metrics", "no"]);
        command.args(args).env("LARDER_ENABLE_DEBUG_COMMAND", "yes").envs(PATIENT);
        let directory = tempfile::tempdir().unwrap();
        let (mut server, lines) = Server::launch(command.current_dir(&directory));
        server.directories.push(directory);
        server.wait_ready(&lines, &format!("{host}:7379"));
        server
    }

    /// Has `start` start a server whose values go to disk at once.
    pub fn cold(start: fn(&[&str]) -> Server) -> Server {
        let directory = directory_on_disk();
        let path = directory.path().to_str().unwrap();
        let flags = "--maxdisk 4gb --disk-at-once yes --maxmemory-policy allkeys-lru".split(' ');
        let mut server = start(&Vec::from_iter(["--disk-dir", path].into_iter().chain(flags)));
        server.directories.push(directory);
        server
    }

    /// Starts a server with long timeouts for nodes. On a busy machine, a healthy node may be silent for longer than
    /// the default.
    fn spawn_patient(args: &[&str]) -> Server {
        let mut command = larder(args);
        command.envs(PATIENT);
        Server::spawn_command(command)
    }

    /// Starts a server with any larder command line.
    pub fn spawn(args: &[&str]) -> Server {
        Server::spawn_command(larder(args))
    }

    /// Starts a server with a prepared `larder` command (environment, directory): see [`larder`].
    pub fn spawn_command(mut command: Command) -> Server {
        // Tests may use DEBUG, also on the redis-server below. Flags override this variable.
        let name = "LARDER_ENABLE_DEBUG_COMMAND";
        if command.get_envs().all(|(known, _)| known != name) {
            command.env(name, "yes");
        }
        let (mut server, lines) = Server::launch(&mut command);
        server.read_until(&lines, |line| line.starts_with("Ready"));
        let listening: Vec<(String, String)> = server
            .stdout
            .iter()
            .filter_map(|line| {
                let mut words = line.split_whitespace();
                Some((words.next()?.to_owned(), words.next()?.to_owned()))
            })
            .filter(|(role, addr)| {
                matches!(role.as_str(), "node" | "standby" | "coordinator") && addr.contains(':')
            })
            .collect();
        [server.nodes, server.standbys] = ["node", "standby"].map(|name| {
            listening
                .iter()
                .filter(|(role, _)| role == name)
                .map(|(_, addr)| addr.clone())
                .collect()
        });
        let main = listening
            .iter()
            .find(|(role, _)| role == "coordinator")
            .or(listening.first())
            .unwrap_or_else(|| panic!("no server line among {:?}", server.stdout));
        server.set_addr(main.1.clone());
        server
    }

    /// Starts a real redis-server on a free port, without persistence, as the oracle.
    pub fn redis(args: &[&str]) -> Server {
        for _ in 0..20 {
            let port = free_port().to_string();
            let mut command = Command::new("redis-server");
            command.args(["--port", &port, "--bind", "127.0.0.1", "--save", ""]);
            command.args(["--appendonly", "no", "--enable-debug-command", "yes"]);
            let directory = tempfile::tempdir().unwrap();
            command.args(args).current_dir(&directory);
            let probe = Command::new("redis-server").arg("--version").output();
            assert!(probe.is_ok(), "redis-server is missing: tests/run installs it");
            let (mut server, lines) = Server::launch(&mut command);
            server.directories.push(directory);
            // The process ends if another one has taken the port meanwhile. In that case, try another port.
            if server.try_read_until(&lines, |line| line.contains("Ready to accept")).is_ok() {
                server.set_addr(format!("127.0.0.1:{port}"));
                return server;
            }
        }
        panic!("redis-server found no free port");
    }

    /// Starts another program that serves at this address. It is ready when it accepts connections.
    pub fn program(mut command: Command, addr: &str) -> Server {
        let (mut server, lines) = Server::launch(&mut command);
        drop(lines);
        server.set_addr(addr.to_owned());
        wait_for(&format!("{command:?} listens"), || {
            assert!(server.alive(), "{command:?} ended:\n{}", server.stderr());
            std::net::TcpStream::connect(addr).is_ok()
        });
        server
    }

    /// Starts a program. Returns it, and a channel with the lines that it prints.
    pub fn launch(command: &mut Command) -> (Server, Receiver<String>) {
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| {
                panic!("{command:?} does not start: {error}; tests/run installs what is missing")
            });
        // This process reads from a pipe of the test process. If the test process ends in any way, the pipe is closed
        // and the server is killed. This is needed because statics are never dropped, so servers in them would outlive
        // the tests.
        let watchdog = Command::new("sh")
            .args(["-c", "trap '' INT; read -r _; kill -9 \"$0\" 2>/dev/null"])
            .arg(child.id().to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("sh starts");
        let logged = Arc::new(Mutex::new(Vec::new()));
        let mut stderr = child.stderr.take().unwrap();
        let sink = Arc::clone(&logged);
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = stderr.read(&mut buffer) {
                sink.lock().unwrap().extend_from_slice(&buffer[..count]);
            }
        });
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = sync_channel(16);
        std::thread::spawn(move || {
            // Continue even if nobody receives the lines, as a full pipe would block the server.
            for line in stdout.lines().map_while(Result::ok) {
                sender.send(line).ok();
            }
        });
        let server = Server {
            addr: String::new(),
            host: String::new(),
            port: 0,
            nodes: Vec::new(),
            standbys: Vec::new(),
            stdout: Vec::new(),
            child,
            watchdog,
            logged,
            directories: Vec::new(),
        };
        (server, lines)
    }

    /// Waits until a launched `larder server` serves at this address.
    pub fn wait_ready(&mut self, lines: &Receiver<String>, addr: &str) {
        self.read_until(lines, |line| line.starts_with("Ready"));
        self.set_addr(addr.to_owned());
    }

    fn set_addr(&mut self, addr: String) {
        let (host, port) = addr.rsplit_once(':').expect("an address has a port");
        self.host = host.trim_matches(['[', ']']).to_owned();
        self.port = port.parse().expect("a port is a number");
        self.addr = addr;
    }

    fn read_until(&mut self, lines: &Receiver<String>, ready: impl Fn(&str) -> bool) {
        if let Err(why) = self.try_read_until(lines, ready) {
            // The last lines of its log may not have arrived yet.
            std::thread::sleep(Duration::from_millis(100));
            let (out, err) = (self.stdout.join("\n"), self.stderr());
            panic!("the server {why}\n--- stdout\n{out}\n--- stderr\n{err}");
        }
    }

    fn try_read_until(
        &mut self,
        lines: &Receiver<String>,
        ready: impl Fn(&str) -> bool,
    ) -> Result<(), &'static str> {
        let deadline = Instant::now() + EVENTUALLY;
        loop {
            match lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    let done = ready(line.trim());
                    self.stdout.push(line);
                    if done {
                        return Ok(());
                    }
                }
                Err(RecvTimeoutError::Timeout) => return Err("was not ready in time"),
                Err(RecvTimeoutError::Disconnected) => return Err("ended before it was ready"),
            }
        }
    }

    /// Returns a connection that speaks RESP2.
    pub fn conn(&self) -> Conn {
        Conn::tcp(&self.addr)
    }

    /// Returns a connection that speaks RESP3.
    pub fn conn3(&self) -> Conn {
        let mut conn = self.conn();
        let hello = conn.cmd("HELLO 3");
        assert!(matches!(hello, Value::Map(_)), "HELLO 3 answered {hello:?}");
        conn
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the processor time that it has taken, in ticks of the system's clock.
    pub fn cpu_ticks(&self) -> u64 {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).unwrap();
        let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
        fields.skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
    }

    /// Returns the most memory that it has had, in megabytes.
    pub fn peak_mb(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        peak.trim_end_matches("kB").trim().parse::<u64>().unwrap() / 1000
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub fn kill(&mut self) {
        // Stop the watchdog first: after the process has been reaped, its id may belong to another one.
        self.watchdog.kill().ok();
        self.watchdog.wait().ok();
        self.child.kill().ok();
        self.child.wait().ok();
    }

    /// Sends SIGSTOP. The process keeps its connections, but does not reply.
    pub fn freeze(&self) {
        self.signal("STOP");
        // One thread handles the signal and stops the others. On a busy machine, these may continue for a while.
        wait_for("all threads are stopped", || {
            let tasks = std::fs::read_dir(format!("/proc/{}/task", self.pid()));
            tasks.into_iter().flatten().flatten().all(|task| {
                let stat = std::fs::read_to_string(task.path().join("stat")).unwrap_or_default();
                stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with('T'))
            })
        });
    }

    /// Sends SIGCONT.
    pub fn thaw(&self) {
        self.signal("CONT");
    }

    /// Sends a signal, given by name: `TERM` or `INT`.
    pub fn signal(&self, name: &str) {
        let status = Command::new("kill")
            .args([&format!("-{name}"), &self.pid().to_string()])
            .stderr(Stdio::null())
            .status();
        assert!(status.expect("kill is there").success(), "kill -{name} failed");
    }

    /// Sends SIGTERM and returns the exit status.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal("TERM");
        self.wait_exit()
    }

    /// Waits until the process has ended.
    pub fn wait_exit(&mut self) -> ExitStatus {
        self.wait_exit_within(EVENTUALLY)
    }

    /// Does the same with another limit, for a test that is about this time.
    pub fn wait_exit_within(&mut self, limit: Duration) -> ExitStatus {
        let deadline = Instant::now() + limit;
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                self.watchdog.kill().ok();
                self.watchdog.wait().ok();
                // The end of its log may still be in the pipe, which a child of the process can keep open for longer.
                let end = Instant::now() + Duration::from_secs(1);
                while Arc::strong_count(&self.logged) > 1 && Instant::now() < end {
                    std::thread::sleep(Duration::from_millis(1));
                }
                return status;
            }
            assert!(Instant::now() < deadline, "still runs; it logged:\n{}", self.stderr());
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Returns whether the process is still running.
    pub fn alive(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Returns the whole log of a process that has ended.
    pub fn last_words(&self) -> String {
        // The thread that reads the log ends with the process, and drops its reference.
        wait_for("the log is read", || Arc::strong_count(&self.logged) == 1);
        self.stderr()
    }

    /// Waits until a line with all these words is logged.
    #[track_caller]
    pub fn wait_logged(&self, words: &[&str]) {
        wait_ok(|| {
            let log = self.stderr();
            let is_logged = log.lines().any(|line| words.iter().all(|word| line.contains(word)));
            is_logged.then_some(()).ok_or_else(|| format!("no line with {words:?} in:\n{log}"))
        });
    }

    /// Returns its log so far.
    pub fn stderr(&self) -> String {
        String::from_utf8_lossy(&self.logged.lock().unwrap()).into_owned()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if self.alive() {
            self.signal("CONT");
        }
        self.kill();
    }
}

/// Returns a command for the real binary with these arguments, without settings from the caller's environment.
pub fn larder(args: &[&str]) -> Command {
    larder_of(&program(), args)
}

/// Returns the path of the binary. `.ci/long` names an installed binary instead, or one for another processor.
pub fn program() -> String {
    std::env::var("LARDER_TEST_INSTALLED").unwrap_or(env!("CARGO_BIN_EXE_larder").to_owned())
}

/// Returns the same command for another build.
pub fn larder_of(program: &str, args: &[&str]) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("LARDER_") || name == "REDISCLI_AUTH" {
            command.env_remove(name);
        }
    }
    // With this variable, any test runs with its values on disk. The variable names a directory, which is not cleaned up.
    let has_nodes = args.first().is_some_and(|it| ["server", "node", "up"].contains(it));
    if let Some(root) = std::env::var_os("LARDER_TEST_DISK").filter(|_| has_nodes) {
        command.env(
            "LARDER_DISK_DIR",
            std::path::Path::new(&root).join(fastrand::u64(..).to_string()),
        );
        command.envs([("LARDER_MAXDISK", "1gb"), ("LARDER_DISK_AT_ONCE", "yes")]);
        command.env("LARDER_MAXMEMORY_POLICY", "allkeys-lru");
    }
    command.args(args);
    command
}

/// Polls every 5 ms until a condition holds. Panics with `what` after [`EVENTUALLY`].
#[track_caller]
pub fn wait_for(what: &str, holds: impl FnMut() -> bool) {
    wait_within(what, EVENTUALLY, holds);
}

/// Does the same with another limit, for a test that is about this time.
#[track_caller]
pub fn wait_within(what: &str, limit: Duration, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + limit;
    while !holds() {
        assert!(Instant::now() < deadline, "waited {limit:?} in vain for: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Repeats an attempt every 20 ms until it succeeds. Panics with its last error after [`EVENTUALLY`].
#[track_caller]
pub fn wait_ok<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + EVENTUALLY;
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(why) => assert!(Instant::now() < deadline, "after {EVENTUALLY:?}: {why}"),
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Returns a temporary directory that is not in memory, as the usual ones may be.
pub fn directory_on_disk() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}
