//! Servers that start from a file in the syntax of redis.conf.

mod changing;
mod dumps;
mod launchers;
mod members;
mod mistakes;
mod redis_server;
mod renaming;
mod starting;

use crate::util::{Conn, Server, Value, free_port, free_ports, larder, larder_of, ok, wait_for};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

const FILE: &str = "main.conf";
/// The port of each `larder server`, on a host of its own.
const PORT: u16 = 7379;

/// The working directory of a server, with its file.
struct Home(tempfile::TempDir);

impl Home {
    fn new(text: impl AsRef<[u8]>) -> Self {
        let home = Home(tempfile::Builder::new().prefix("my [conf]").tempdir().unwrap());
        home.write(FILE, text);
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = larder(args);
        command.current_dir(&self.0);
        command
    }

    fn start(&self, args: &[&str]) -> Server {
        Server::spawn_command(self.command(args))
    }

    fn node(&self) -> Server {
        self.start(&["node", FILE, "--port", &free_port().to_string()])
    }

    /// Returns the path of a link to Larder that is called redis-server.
    fn link(&self) -> PathBuf {
        let link = self.path("redis-server");
        if !link.exists() {
            symlink(env!("CARGO_BIN_EXE_larder"), &link).unwrap();
        }
        link
    }

    fn redis_server(&self, args: &[&str]) -> Command {
        let mut command = larder_of(self.link().to_str().unwrap(), args);
        command.current_dir(&self.0);
        command
    }

    /// Starts `larder server` through the link.
    fn server(&self, args: &[&str]) -> Server {
        serve(self.redis_server(args))
    }

    /// Returns the output of a command that must succeed.
    fn output(&self, args: &[&str]) -> String {
        let output = self.command(args).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the message of a command that must fail.
    fn failure(&self, args: &[&str]) -> String {
        let (mut process, _lines) = Server::launch(&mut self.command(args));
        assert_eq!(process.wait_exit().code(), Some(1), "{}", process.last_words());
        process.last_words()
    }

    /// Replaces the file and sends SIGHUP. Returns what the server logs about it.
    fn reload(&self, server: &Server, text: &str) -> String {
        self.write(FILE, text);
        let before = server.stderr().len();
        server.signal("HUP");
        let log = || server.stderr()[before..].to_owned();
        wait_for("the reload", || {
            let log = log();
            log.ends_with('\n')
                && (log.contains("configuration reloaded") || log.contains("stays as it was"))
        });
        log()
    }
}

/// Returns a loopback address that no other test has.
fn own_host() -> String {
    let [high, low] = free_port().to_be_bytes();
    format!("127.{high}.{low}.1")
}

/// Gives a `larder server` an address, and waits until it serves.
fn serve(mut command: Command) -> Server {
    let host = own_host();
    let (mut server, lines) =
        Server::launch(command.args(["--bind", &host, "--port", &PORT.to_string()]));
    server.wait_ready(&lines, &format!("{host}:{PORT}"));
    server
}

fn get(conn: &mut Conn, name: &str) -> String {
    conn.cmd(&format!("CONFIG GET {name}")).items()[1].text()
}

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in {text}");
}

fn stop(mut server: Server) -> String {
    server.signal("TERM");
    assert!(server.wait_exit().success(), "{}", server.last_words());
    server.last_words()
}
