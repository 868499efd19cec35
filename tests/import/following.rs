//! `larder import --follow`.

use super::contents::{assert_equal, fill, library};
use super::{has_command, import, redis, run, url};
use crate::cluster::harness::Cluster;
use crate::util::{Conn, EVENTUALLY, Server, Value, free_port, larder, noise, ok, wait_for};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::Receiver;
use std::time::Instant;

/// A long lease, for a busy machine and for tests that freeze the importer.
const PATIENT: &[&str] = &["--timeout-ms", "30000"];

struct Importer {
    process: Server,
    lines: Receiver<String>,
}

impl Importer {
    /// Returns when the snapshot is loaded.
    fn start(source: &Server, target: &Server, flags: &[&str]) -> Importer {
        let mut command = larder(&["import", &url(source), &target.addr, "--follow"]);
        let (process, lines) = Server::launch(command.args(flags));
        let importer = Importer { process, lines };
        importer.wait_line("Following");
        importer
    }

    #[track_caller]
    fn wait_line(&self, text: &str) {
        let mut lines = std::iter::from_fn(|| self.lines.recv_timeout(EVENTUALLY).ok());
        assert!(lines.any(|line| line.contains(text)), "no {text:?}: {}", self.process.stderr());
    }

    /// Waits until the target has the writes of this connection to the source.
    #[track_caller]
    fn catch_up(&mut self, conn: &mut Conn) {
        wait_for("the importer acknowledges", || {
            assert!(self.process.alive(), "{}", self.process.last_words());
            conn.cmd("WAIT 1 100") == Value::Int(1)
        });
    }

    #[track_caller]
    fn finish(mut self) {
        self.process.signal("INT");
        self.wait_line("Done");
        assert!(self.process.wait_exit().success());
    }

    #[track_caller]
    fn fails(mut self, text: &str) {
        let (code, said) = (self.process.wait_exit().code(), self.process.last_words());
        assert!(code == Some(1) && said.contains(text), "{code:?}: {said}");
    }
}

/// Writes to a source as long as `work` runs.
fn under_writes<T>(source: &Server, work: impl FnOnce() -> T) -> T {
    let (is_done, mut conn, began) = (AtomicBool::new(false), source.conn(), Instant::now());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed) && began.elapsed() < EVENTUALLY {
                run(&mut conn, "INCR counter; RPUSH log x; DEBUG SLEEP 0.002");
            }
        });
        let result = work();
        is_done.store(true, Relaxed);
        result
    })
}

const WRITES: &str = "MSET w1 3 w2 2 w3 1; MSETNX n1 a n2 b; DEL n1 number; RENAME ttl ttl2; RENAMENX n2 n3;
    COPY hash hash2; COPY zset zset2 DB 4; COPY set text REPLACE; MOVE zeros 5; RENAME big:stream events;
    LMOVE list list2 LEFT RIGHT; RPOPLPUSH list list2; BLMOVE list list2 RIGHT LEFT 1; BLPOP none big:list 1;
    LMPOP 2 none big:list RIGHT COUNT 2; ZMPOP 2 none big:zset MIN; SMOVE set set2 a; SPOP big:set 3;
    SUNIONSTORE union set ints; SDIFFSTORE union union set2; SINTERSTORE n3 set ints;
    ZUNIONSTORE sum 2 zset set WEIGHTS 2 3; ZRANGESTORE top big:zset 0 9; BITOP XOR bits w1 w2;
    PFADD hll2 x; PFMERGE hll2 hll; PFCOUNT hll; GEOSEARCHSTORE near geo FROMLONLAT 13 52 BYRADIUS 200 km;
    GEORADIUS geo 2 48 200 km STORE near2; HSET o1 f one; SORT ints BY w* GET # GET o*->f STORE sorted;
    XADD events MAXLEN ~ 300 * f v; XREADGROUP GROUP g d COUNT 2 STREAMS events >; XACK events g 1-1;
    XAUTOCLAIM events g e 0 0; INCRBYFLOAT float 0.1; HINCRBYFLOAT hash2 a 0.5; SETEX relative 5000 v;
    GETEX w1 EX 7000; EXPIRE set 6000; PUBLISH channel m; MULTI; INCR a; SELECT 7; INCR b; EXEC;
    SWAPDB 7 3; SELECT 15; FLUSHDB; SELECT 0; EVAL redis.call('INCR','a')redis.call('INCR','c') 0;
    XADD events MAXLEN ~ 10 LIMIT 100 * f v; XTRIM events MINID ~ 200 LIMIT 100; FUNCTION DELETE first";

/// Only newer servers have these commands or options.
const NEWER_WRITES: [&str; 18] = [
    "INCREX limited BYINT 3 UBOUND 9 EX 5000",
    "ZUNIONSTORE counted 2 zset set AGGREGATE COUNT",
    "XNACK events g FAIL IDS 2 299-1 300-1 FORCE",
    "XREADGROUP GROUP g late COUNT 1 CLAIM 99999999 STREAMS events >",
    "MSETEX 2 e1 a e2 b NX EX 5000",
    "MSETEX 2 e1 c e2 d XX KEEPTTL",
    "SET e1 e IFEQ c",
    "DELEX e2 IFEQ d",
    "DELIFEQ e2 d",
    "HSETEX fields EX 5000 FIELDS 3 a 1 b 2 c 3",
    "HSETEX fields XX FNX EX 6000 FIELDS 1 d 4",
    "HGETEX fields PERSIST FIELDS 1 a",
    "HEXPIRE fields 7000 GT FIELDS 1 b",
    "HEXPIRE fields 9000 FIELDS 1 a NX",
    "HSETEX fields FIELDS 1 e 5 EX 8000",
    "HGETDEL fields FIELDS 1 c",
    "BITOP DIFF bits2 w1 w2",
    "XDELEX events DELREF IDS 1 500-1",
];

#[test]
fn contents_are_equal_once_writes_stop() {
    let flags = ["--proto-max-bulk-len", "1mb"];
    for (target, is_diskless) in [(Server::node(&flags), "no"), (Server::up(&flags), "yes")] {
        let source = redis(&["--repl-diskless-sync", is_diskless]);
        let (from, to) = (&mut source.conn(), &mut target.conn());
        fill(from);
        let mut importer = under_writes(&source, || Importer::start(&source, &target, PATIENT));
        run(from, WRITES);
        NEWER_WRITES.iter().for_each(|line| drop(from.cmd(line)));
        library(from, "second");
        from.args(&[b"RPUSH", b"list", &noise(1100 << 10)]);
        run(from, "RPOPLPUSH list list2");
        importer.catch_up(from);
        importer.wait_line("lag 0");
        for line in ["SET k v", "DEL a c", "FLUSHALL", "EVAL return 1 k"] {
            assert!(to.cmd(line).text().starts_with("LOADING"), "{line}");
        }
        run(to, "MULTI; SET k v");
        assert!(to.cmd("EXEC").text().contains("LOADING"));
        import(&[&url(&source), &target.addr, "--scan", "--merge"], 1, &["another import"]);
        assert_eq!(to.cmd("GET a").text(), "2");
        assert_eq!(to.cmd("PFCOUNT hll"), Value::Int(3));
        run(from, "INCR last");
        importer.finish();
        assert_equal(from, to);
        run(to, "SET k v");
    }
}

/// Starts a master, and a replica that is in sync.
fn pair() -> (Server, Server) {
    let master = redis(&["--repl-ping-replica-period", "1"]);
    let replica = redis(&["--replicaof", "127.0.0.1", &master.port.to_string()]);
    let conn = &mut master.conn();
    wait_for("the replica is in sync", || {
        run(conn, "SET both 0");
        // WAIT may count a replica that is still loading, and refuses PSYNC.
        conn.cmd("WAIT 1 100") == Value::Int(1)
            && replica.conn().cmd("INFO replication").text().contains("master_link_status:up")
    });
    (master, replica)
}

#[test]
fn a_replica_goes_on_in_the_database_of_its_master() {
    let ((master, replica), target) = (pair(), Server::node(&[]));
    let from = &mut master.conn();
    run(from, "SELECT 2; SET both 1; WAIT 1 0");
    let importer = Importer::start(&replica, &target, PATIENT);
    run(from, "SET both 2; RPUSH list a");
    importer.finish();
    assert_equal(from, &mut target.conn());
}

#[test]
fn a_replica_that_may_lack_writes_is_not_taken_for_complete() {
    let ((mut master, replica), target) = (pair(), Server::node(&[]));
    run(&mut replica.conn(), "CONFIG SET replica-read-only no");
    import(&[&url(&replica), &target.addr, "--follow"], 1, &["follow its master", "Nothing was"]);
    run(&mut replica.conn(), "CONFIG SET replica-read-only yes");
    let importer = Importer::start(&replica, &target, PATIENT);
    master.freeze();
    importer.process.signal("INT");
    importer.wait_line("waiting for the next PING");
    master.kill();
    importer.fails("does not hear its master");
}

#[test]
fn sentinel_does_not_take_it_for_a_replica() {
    let (source, target, folder) = (redis(&[]), Server::node(&[]), tempfile::tempdir().unwrap());
    let _importer = Importer::start(&source, &target, PATIENT);
    let _replica = redis(&["--replicaof", "127.0.0.1", &source.port.to_string()]);
    wait_for("both are listed", || source.conn().cmd("INFO").text().contains("slave1:"));
    let (port, file) = (free_port(), folder.path().join("sentinel.conf"));
    let text =
        format!("bind 127.0.0.1\nport {port}\nsentinel monitor m 127.0.0.1 {} 1\n", source.port);
    std::fs::write(&file, text).unwrap();
    let mut command = std::process::Command::new("redis-server");
    command.arg(file).arg("--sentinel");
    let sentinel = Server::program(command, &format!("127.0.0.1:{port}"));
    let replicas = || sentinel.conn().cmd("SENTINEL REPLICAS m").items().len();
    wait_for("Sentinel has read INFO", || replicas() > 0);
    assert_eq!(replicas(), 1);
    import(&[&url(&sentinel), &Server::node(&[]).addr], 1, &["is a Sentinel"]);
}

#[test]
fn a_delayed_persist_finds_its_key() {
    let (source, target) = (redis(&[]), Server::up(&[]));
    let (from, to) = (&mut source.conn(), &mut target.conn());
    let mut importer = Importer::start(&source, &target, PATIENT);
    run(from, "SET early v PX 3000; SET gone v PX 3000");
    importer.catch_up(from);
    importer.process.freeze();
    run(
        from,
        "PERSIST early; MULTI; SET late v PX 1000; RENAME late renamed; PERSIST renamed; EXEC",
    );
    wait_for("the TTLs have run out", || from.cmd("EXISTS gone") == Value::Int(0));
    run(
        to,
        "CLIENT PAUSE 1 WRITE; CLIENT UNPAUSE; GET early; TTL early; KEYS *; SCAN 0; RANDOMKEY",
    );
    importer.process.thaw();
    importer.finish();
    assert_equal(from, to);
    assert_eq!(to.cmd("TTL renamed"), Value::Int(-1));
    run(to, "FLUSHALL; SET brief v PX 1");
    wait_for("keys expire again", || to.cmd("DBSIZE") == Value::Int(0));
}

#[test]
fn a_delivery_finds_a_stream_whose_ttl_has_just_run_out() {
    // Redis expires no key during a script, but takes the time of a delivery from the clock.
    let script = "redis.call('PEXPIRE', 's', 1) for _ = 1, 5e6 do end \
        redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', 's', '>') redis.call('PERSIST', 's')";
    for target in [Server::node(&[]), Server::up(&[])] {
        let source = redis(&[]);
        let importer = Importer::start(&source, &target, PATIENT);
        let (from, to) = (&mut source.conn(), &mut target.conn());
        run(from, &format!("XADD s 1-0 f v; XGROUP CREATE s g 0; EVAL \"{script}\" 0"));
        importer.finish();
        assert_eq!(to.cmd("XPENDING s g").items()[0], Value::Int(1));
    }
}

#[test]
fn a_broken_connection_resumes_while_the_source_has_the_writes() {
    let (source, target) = (redis(&[]), Server::node(&[]));
    let from = &mut source.conn();
    run(from, "SET old v");
    let mut importer = Importer::start(&source, &target, PATIENT);
    // FLUSHALL drops a replica whose snapshot the source still counts as under way.
    run(from, "SET newer v");
    importer.catch_up(from);
    run(from, "FLUSHALL; SELECT 2; INCR n");
    importer.catch_up(from);
    run(from, "INCR n; CLIENT KILL TYPE replica; INCR n");
    importer.catch_up(from);
    assert_equal(from, &mut target.conn());
    let stats = from.cmd("INFO stats").text();
    assert!(stats.contains("sync_full:1\r") && !stats.contains("sync_partial_ok:0"), "{stats}");
    run(from, "DEBUG CHANGE-REPL-ID; CLIENT KILL TYPE replica");
    importer.fails("no longer has the writes");
    run(&mut target.conn(), "SET k v");
}

#[test]
fn an_unsupported_write_stops_it_by_name() {
    let (source, target) = (redis(&["--databases", "32"]), Server::node(&[]));
    let from = &mut source.conn();
    for (needed, before, after, text) in [
        ("SET", "SET k v", "MOVE k 20", "key \"k\" of database 20"),
        ("SET", "SELECT 20; MSET a 1 b 2", "DEL a; INCR b", "key \"b\" of database 20"),
        ("ARSET", "PING", "ARSET k 0 v", "key \"k\""),
        ("XCFGSET", "PING", "XADD k IDMP p i * f v", "key \"k\""),
        ("SET", "PING", "DEBUG REPLICATE UNKNOWN k", "UNKNOWN on key \"k\""),
    ] {
        if has_command(from, needed) {
            run(from, "FLUSHALL; SELECT 0");
            let is_skipping = before.contains("SELECT");
            run(from, before);
            let flags = ["--skip-unsupported"];
            let importer = Importer::start(&source, &target, &flags[..usize::from(is_skipping)]);
            run(from, after);
            importer.fails(text);
            run(&mut target.conn(), "FLUSHALL");
        }
    }
}

/// A renamed command reaches replicas by its new name, which Larder does not know.
#[test]
fn keys_of_unknown_commands_are_fetched_again() {
    let flags = ["--rename-command", "INCRBY", "BUMP", "--rename-command", "LPUSH", "PREPEND"];
    let (source, target) = (redis(&flags), Server::up(&[]));
    let (from, mut random) = (&mut source.conn(), fastrand::Rng::with_seed(1));
    let mut importer = Importer::start(&source, &target, PATIENT);
    let writes = [
        "BUMP n@ 5",
        "INCR n@",
        "EXPIRE n@ 9000",
        "COPY n@ n# REPLACE",
        "COPY n@ n# DB 1 REPLACE",
        "RENAME n@ n#",
        "MOVE n@ 1",
        "DEL n@ l#",
        "PREPEND l@ #",
        "RPUSH l@ #",
        "LMOVE l@ l# LEFT RIGHT",
        "SORT l@ BY nosort GET n* STORE sorted",
        "SELECT 0",
        "SELECT 1",
        "SWAPDB 0 1",
    ];
    for _ in 0..8 {
        for _ in 0..400 {
            let [one, other] = [0; 2].map(|_| random.u8(..30).to_string());
            let write = writes[random.usize(..writes.len())];
            from.cmd(&write.replace('@', &one).replace('#', &other));
        }
        importer.catch_up(from);
        assert_equal(&mut source.conn(), &mut target.conn());
    }
    importer.finish();
}

#[test]
fn a_key_that_cannot_be_fetched_again_is_named() {
    let source = redis(&["--rename-command", "INCR", "BUMP", "--rename-command", "DUMP", ""]);
    let target = Server::node(&[]);
    let importer = Importer::start(&source, &target, &[]);
    run(&mut source.conn(), "BUMP k");
    importer.fails("cannot repeat a write to key \"k\"");
}

/// The source has no modules, so it is told to propagate what they would.
#[test]
fn writes_of_documents_and_filters_are_followed() {
    let (source, target) = (redis(&[]), Server::up(&[]));
    let (from, mut importer) = (&mut source.conn(), Importer::start(&source, &target, &[]));
    // After Valkey's JSON.MSET, the importer would fetch the keys, which this source only pretends to have.
    let documents = match from.cmd("INFO server").text().contains("valkey_version") {
        true => "JSON.SET a $ [1]; JSON.SET b $ [4]; JSON.SET c $ {}; JSON.SET c $.x 3",
        false => "JSON.MSET a $ [1] b $ [2] c $ {}; JSON.MSET c $.x 3 b $[0] 4",
    };
    let writes = format!(
        "{documents}; JSON.ARRAPPEND a $ 5;
        BF.RESERVE f 0.01 1 NONSCALING; BF.ADD f fits; BF.ADD f refused; BF.MADD f fits refused"
    );
    run(from, "SET first 1");
    writes.split(';').for_each(|line| run(from, &format!("DEBUG REPLICATE {line}")));
    run(from, "SET last 1");
    importer.catch_up(from);
    importer.finish();
    let documents = target.conn().cmd("JSON.MGET a b c .");
    assert!(documents.items().iter().map(Value::text).eq(["[1,5]", "[4]", r#"{"x":3}"#]));
    assert_eq!(target.conn().cmd("BF.CARD f").int(), 1);
}

#[test]
fn indexes_are_created_and_dropped_as_at_the_source() {
    let (source, target) = (redis(&[]), Server::up(&[]));
    let (from, mut importer) = (&mut source.conn(), Importer::start(&source, &target, &[]));
    // These are the names of Redis 8 and of Redis Stack.
    for (name, create) in [("a", "_FT._CREATEIFNX"), ("b", "FT._CREATEIFNX")] {
        run(from, &format!("HSET {name}1 n 1"));
        run(from, &format!("DEBUG REPLICATE {create} {name} PREFIX 1 {name} SCHEMA n NUMERIC"));
    }
    // The source has deleted this key without passing that on. It still has b1.
    run(from, "DEBUG REPLICATE HSET b2 n 1; DEBUG REPLICATE _FT._DROPINDEXIFX b DD");
    run(from, "HSET a2 n 1");
    importer.catch_up(from);
    importer.finish();
    let to = &mut target.conn();
    assert!(to.cmd("FT._LIST").items().iter().map(Value::text).eq(["a"]));
    assert_eq!((to.cmd("FT.SEARCH a @n==1").items()[0].int(), to.cmd("DBSIZE").int()), (2, 3));
}

#[test]
fn a_dead_or_frozen_importer_leaves_the_target_open() {
    let (source, targets) = (redis(&[]), [Server::up(&[]), Server::node(&[])]);
    let [mut dead, frozen] = targets
        .each_ref()
        .map(|target| Importer::start(&source, target, &["--timeout-ms", "2500"]));
    dead.process.kill();
    frozen.process.freeze();
    run(&mut source.conn(), "SET a stale");
    for mut conn in targets.iter().map(Server::conn) {
        wait_for("writes are accepted", || conn.cmd("MSET a new b new c new") == ok());
    }
    frozen.process.thaw();
    frozen.fails("has not heard from the importer");
    assert_eq!(targets[1].conn().cmd("GET a").text(), "new");
}

#[test]
fn a_lost_node_fails_it() {
    let (source, mut cluster) = (redis(&[]), Cluster::start(2));
    run(&mut source.conn(), "DEBUG POPULATE 100");
    let importer = Importer::start(&source, &cluster.authority().server, &["--timeout-ms", "2500"]);
    cluster.nodes[0].server.kill();
    importer.fails("incomplete");
    let conn = &mut cluster.conn();
    wait_for("writes are accepted", || conn.cmd("FLUSHALL") == ok());
}

#[test]
fn it_succeeds_only_if_it_knows_that_no_write_is_missing() {
    let (mut source, target) = (redis(&[]), Server::node(&[]));
    let importer = Importer::start(&source, &target, PATIENT);
    under_writes(&source, || {
        wait_for("writes arrive", || target.conn().cmd("EXISTS log") == Value::Int(1));
        importer.process.signal("TERM");
        importer.fails("is still written to");
    });
    run(&mut target.conn(), "FLUSHALL");
    let importer = Importer::start(&source, &target, &["--timeout-ms", "2500"]);
    source.kill();
    importer.wait_line("lag unknown");
    importer.process.signal("INT");
    importer.fails("does not answer");
}
