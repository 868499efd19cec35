//! `larder export` and `redis-cli --rdb`: the redis-server in `PATH` loads the file, and then has the same contents.

pub mod contents;
mod moving;

use crate::util::{Conn, EVENTUALLY, Server, Value, larder, ok, wait_for};
use contents::{assert_same, fill, run_all};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Output};

const LIBRARY: &[u8] = b"#!lua name=lib\nredis.register_function('seven', function() return 7 end)";
/// In the year 2100.
const DEADLINE: i64 = 4_102_444_800_123;

/// A directory for the file `dump.rdb`.
pub struct Folder(tempfile::TempDir);

impl Folder {
    pub fn new() -> Self {
        Folder(tempfile::tempdir().unwrap())
    }

    pub fn file(&self) -> PathBuf {
        self.0.path().join("dump.rdb")
    }

    fn files(&self) -> usize {
        std::fs::read_dir(&self.0).unwrap().count()
    }

    fn command(&self, addr: &str, flags: &[&str]) -> Command {
        larder(&[&["export", addr, self.file().to_str().unwrap()], flags].concat())
    }

    /// Returns all that it prints.
    #[track_caller]
    pub fn export(&self, addr: &str, flags: &[&str], code: i32) -> String {
        printed(&self.command(addr, flags).output().unwrap(), code)
    }

    #[track_caller]
    pub fn redis_cli(&self, server: &Server, flag: &str, code: i32) -> String {
        let mut command = Command::new("redis-cli");
        command.args(["-h", &server.host, "-p", &server.port.to_string(), flag]).arg(self.file());
        printed(&command.output().unwrap(), code)
    }

    /// Starts a redis-server with the file. It refuses one that has a key twice, or a wrong checksum.
    pub fn load(&self) -> Server {
        Server::redis(&["--dir", self.0.path().to_str().unwrap(), "--sanitize-dump-payload", "yes"])
    }
}

#[track_caller]
fn printed(output: &Output, code: i32) -> String {
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// A client of SYNC that has read only the first line.
pub struct Stalled {
    stream: TcpStream,
    mark: Vec<u8>,
}

impl Stalled {
    pub fn begin(server: &Server) -> Self {
        let mut stream = TcpStream::connect(&server.addr).unwrap();
        socket2::SockRef::from(&stream).set_recv_buffer_size(256 << 10).unwrap();
        stream.set_read_timeout(Some(EVENTUALLY)).unwrap();
        stream.write_all(b"REPLCONF capa eof rdb-only 1\r\nSYNC\r\n").unwrap();
        let mut head = [0; 52];
        stream.read_exact(&mut head).unwrap();
        assert!(head.starts_with(b"+OK\r\n$EOF:"), "{}", head.escape_ascii());
        Stalled { stream, mark: head[10..50].to_vec() }
    }

    /// Returns the file, if it is complete.
    pub fn finish(mut self) -> Option<Folder> {
        let (mut bytes, folder) = (Vec::new(), Folder::new());
        self.stream.read_to_end(&mut bytes).unwrap();
        std::fs::write(folder.file(), bytes.strip_suffix(&self.mark[..])?).unwrap();
        Some(folder)
    }
}

/// Stores 40 MB: more than the sockets between a node and a client hold.
pub fn add_ballast(conn: &mut Conn, prefix: &str) {
    run_all(conn, (0..400).map(|n| format!("SETRANGE {prefix}:{n} 100000 {n}")));
}

fn everything_arrives(server: &Server) {
    let (mut conn, folder) = (server.conn(), Folder::new());
    folder.export(&server.addr, &[], 0);
    assert_eq!(folder.load().conn().cmd("DBSIZE").int(), 0);
    conn.args(&[b"FUNCTION", b"LOAD", LIBRARY]);
    for (db, elements) in [(0, 3), (7, 6000), (15, 200)] {
        assert_eq!(conn.cmd(&format!("SELECT {db}")), ok());
        fill(&mut conn, "k", elements);
        run_all(&mut conn, (-50..50).map(|n| format!("SET {n} {} PXAT {DEADLINE}", n * 999)));
        let more = [
            "ZADD k:zset inf a -inf b 0.5 c",
            "PFADD counted a b c",
            "XGROUP CREATE empty group $ MKSTREAM",
            "SETRANGE long 200000 x",
            &format!("PEXPIREAT k:list {DEADLINE}"),
        ];
        run_all(&mut conn, more.map(str::to_owned).into_iter());
        for key in [&b""[..], b"\xff\r\n\0", &[b'k'; 70_000]] {
            assert_eq!(conn.args(&[b"SET", key, key]), ok());
        }
    }
    let check = || {
        let redis = folder.load();
        assert_same(server, &redis);
        assert_eq!(redis.conn().cmd("FCALL seven 0").int(), 7);
        std::fs::remove_file(folder.file()).unwrap();
    };
    let said = folder.export(&server.addr, &[], 0);
    assert!(said.contains("336 (303 with a TTL)\n  databases  3\n  libraries  1"), "{said}");
    check();
    folder.redis_cli(server, "--rdb", 0);
    check();
    folder.redis_cli(server, "--functions-rdb", 0);
    let redis = folder.load();
    assert_eq!(["FCALL seven 0", "DBSIZE"].map(|line| redis.conn().cmd(line).int()), [7, 0]);
}

#[test]
fn everything_of_a_node() {
    everything_arrives(&Server::node(&[]));
}

#[test]
fn everything_of_a_cluster() {
    everything_arrives(&Server::up(&[]));
}

#[test]
fn everything_of_a_fixed_list() {
    everything_arrives(&Server::up(&["--fixed"]));
}

#[test]
fn only_the_keys_of_a_nodes_slots_count() {
    let folder = Folder::new();
    let set_all =
        |server: &Server| run_all(&mut server.conn(), (0..100).map(|n| format!("SET {n} x")));
    let nodes = [(); 2].map(|()| Server::node(&[]));
    nodes.iter().for_each(set_all);
    folder.export(&Server::coordinator(&nodes.each_ref(), &[]).addr, &[], 0);
    assert_eq!(folder.load().conn().cmd("DBSIZE").int(), 100);

    let up = Server::up(&["--nodes", "2"]);
    set_all(&up);
    let said = folder.export(&up.nodes[0], &[], 0);
    assert!(said.contains("only 8192 of its cluster's 16384 slots"), "{said}");
    assert_eq!(folder.load().conn().cmd("DBSIZE"), Conn::tcp(&up.nodes[0]).cmd("DBSIZE"));
}

#[test]
fn fields_with_a_ttl_need_a_choice() {
    let (server, folder) = (Server::up(&[]), Folder::new());
    let mut conn = server.conn();
    fill(&mut conn, "k", 6000);
    conn.cmd("HSET small a 1 b 2");
    conn.cmd("HSET k:hash a 1 b 2");
    for key in ["small", "k:hash"] {
        conn.cmd(&format!("HPEXPIREAT {key} {DEADLINE} FIELDS 1 a"));
    }
    for said in [folder.export(&server.addr, &[], 1), folder.redis_cli(&server, "--rdb", 1)] {
        assert!(said.contains("hashes (2)") && said.contains("--field-ttls"), "{said}");
    }
    assert_eq!(folder.files(), 0);
    let said = folder.export(&server.addr, &["--field-ttls", "drop"], 0);
    assert!(said.contains("never expire: 2"), "{said}");
    let redis = folder.load();
    assert_same(&server, &redis);

    // Redis 7.0 reads neither format; the part `peers` of the long tier has the servers that do.
    let is_valkey = redis.conn().cmd("INFO server").text().contains("valkey_version");
    let has_ttls = matches!(redis.conn().cmd("HTTL small FIELDS 1 a"), Value::Array(_));
    for (choice, magic) in [("redis", "REDIS0012"), ("valkey", "VALKEY080")] {
        assert_eq!(conn.cmd(&format!("CONFIG SET export-field-ttls {choice}")), ok());
        folder.redis_cli(&server, "--rdb", 0);
        assert!(std::fs::read(folder.file()).unwrap().starts_with(magic.as_bytes()));
        let node = Server::node(&[]);
        printed(
            &larder(&["import", folder.file().to_str().unwrap(), &node.addr]).output().unwrap(),
            0,
        );
        let peer = (has_ttls && is_valkey == (choice == "valkey")).then(|| folder.load());
        for peer in peer.into_iter().chain([node]) {
            assert_same(&server, &peer);
            for key in ["small", "k:hash"] {
                let times = peer.conn().cmd(&format!("HPEXPIRETIME {key} FIELDS 2 a b"));
                assert_eq!(times.items(), [DEADLINE, -1].map(Value::Int));
            }
        }
    }
}

#[test]
fn a_flush_of_all_keys_fails_it() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    add_ballast(&mut conn, "k");
    let stalled = Stalled::begin(&node);
    assert_eq!(conn.cmd("FLUSHALL"), ok());
    assert!(stalled.finish().is_none());
    node.wait_logged(&["export failed", "flushed"]);
}

#[test]
fn recency_is_kept() {
    let (node, folder) = (Server::node(&[]), Folder::new());
    let mut conn = node.conn();
    conn.cmd("SET new x");
    let Value::Bulk(payload) = conn.cmd("DUMP new") else { panic!() };
    assert_eq!(conn.args(&[b"RESTORE", b"old", b"0", &payload, b"IDLETIME", b"5000"]), ok());
    folder.export(&node.addr, &[], 0);
    for server in [&node, &folder.load()] {
        assert!((4900..5200).contains(&server.conn().cmd("OBJECT IDLETIME old").int()));
    }
}

#[test]
fn slow_readers_cost_little_and_get_a_frozen_value() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    let push = "EVAL \"for n = 1, 1000 do redis.call('RPUSH', KEYS[1], string.rep('x', 1000)) end\" 1 list";
    run_all(&mut conn, (0..40).map(|_| push.to_owned()));
    let resident = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
        let kb = status.split_once("RssAnon:").unwrap().1.split_whitespace().next().unwrap();
        kb.parse::<u64>().unwrap() << 10
    };
    let before = resident();
    let mut readers: Vec<Stalled> = (0..8).map(|_| Stalled::begin(&node)).collect();
    for reader in &readers {
        wait_for("the list begins", || reader.stream.peek(&mut [0; 999]).unwrap() == 999);
    }
    assert!(resident() < before + (40 << 20), "from {before} to {}", resident());
    assert!(Folder::new().export(&node.addr, &[], 1).contains("8 exports are running"));
    assert_eq!(conn.cmd("LSET list -1 changed"), ok());
    assert_eq!(conn.cmd("LTRIM list -9 -1"), ok());
    let redis = readers.remove(0).finish().unwrap().load();
    assert_eq!(redis.conn().cmd("LLEN list").int(), 40_000);
    assert_eq!(redis.conn().cmd("LINDEX list -1").text(), "x".repeat(1000));

    assert!(conn.cmd("CLIENT KILL TYPE normal").int() >= 7);
    wait_for("they end", || node.stderr().matches("export failed").count() == 7);
    assert!(readers.into_iter().all(|reader| reader.finish().is_none()));
    Folder::new().export(&node.addr, &[], 0);
}

#[test]
fn a_slow_reader_does_not_hold_up_the_end() {
    let mut node = Server::node(&[]);
    add_ballast(&mut node.conn(), "k");
    let stalled = Stalled::begin(&node);
    assert!(node.terminate().success());
    assert!(stalled.finish().is_none());
}

#[test]
fn only_a_complete_file_replaces_the_old_one() {
    let mut nodes = [(); 2].map(|()| Server::node(&[]));
    let coordinator = Server::coordinator(&nodes.each_ref(), &["--requirepass", "secret"]);
    let (folder, addr, login) = (Folder::new(), &coordinator.addr, ["-a", "secret"]);
    folder.export(addr, &login, 0);
    assert_eq!(folder.file().metadata().unwrap().permissions().mode() & 0o777, 0o600);
    std::fs::write(folder.file(), "old").unwrap();
    assert!(folder.export(addr, &[], 1).contains("NOAUTH"));

    nodes[1].freeze();
    let (mut export, _lines) = Server::launch(&mut folder.command(addr, &login));
    wait_for("it begins to write", || folder.files() == 2);
    assert_eq!(export.terminate().code(), Some(143));
    nodes[1].kill();
    let said = folder.export(addr, &login, 1);
    assert!(said.contains(&format!("cannot export the node {}", nodes[1].addr)), "{said}");
    assert_eq!((folder.files(), std::fs::read(folder.file()).unwrap()), (1, b"old".into()));
}

#[test]
fn a_coordinator_of_an_earlier_release_gets_no_keys() {
    let reply = Server::node(&[]).conn().cmd("LARDER EXPORT refuse FEED");
    assert!(matches!(&reply, Value::Error(it) if it.contains("upgrade all servers")), "{reply:?}");
}

#[test]
fn mistakes_are_explained() {
    let (node, redis, folder) = (Server::node(&[]), Server::redis(&[]), Folder::new());
    let over_redis = Server::coordinator(&[&redis], &[]);
    for (args, code, text) in [
        (&["-u", &format!("redis://{}", node.addr), &node.addr][..], 2, "must name a file"),
        (&[&node.addr, "."], 1, "not a regular file"),
        (&[&node.addr, "absent/dump.rdb"], 1, "cannot write absent/dump.rdb"),
        (&[&redis.addr, "dump.rdb"], 1, "redis-cli --rdb"),
        (&[&over_redis.addr, "dump.rdb"], 1, "does not run Larder"),
        (&["-h", &node.host, "-p", &node.port.to_string(), "dump.rdb"], 0, "Exported"),
    ] {
        let output = larder(&[&["export"], args].concat()).current_dir(&folder.0).output().unwrap();
        assert!(printed(&output, code).contains(text), "{output:?}");
    }
    assert_eq!(folder.files(), 1);
}

#[test]
fn a_replica_is_refused_and_keeps_its_keys() {
    let (node, folder) = (Server::node(&[]), Folder::new());
    let (port, log) = (crate::util::free_port().to_string(), folder.0.path().join("log"));
    let mut command = Command::new("redis-server");
    command
        .args(["--port", &port, "--bind", "127.0.0.1", "--logfile", "log"])
        .current_dir(&folder.0);
    let replica = Server::program(command, &format!("127.0.0.1:{port}"));
    let mut conn = replica.conn();
    assert_eq!(conn.cmd("SET own x"), ok());
    assert_eq!(conn.cmd(&format!("REPLICAOF {} {}", node.host, node.port)), ok());
    wait_for("PSYNC and SYNC are refused", || {
        std::fs::read_to_string(&log).unwrap().matches("Larder sends no changes").count() >= 2
    });
    assert!(conn.cmd("INFO replication").text().contains("master_link_status:down"));
    assert_eq!(conn.cmd("GET own").text(), "x");
}
