//! A machine fails, and the clients of the others notice only a pause. Each client has keys of its own, so it knows every
//! reply: an error, a lost write and a repeated one all fail the test. So do a lost or repeated message, and a closed
//! subscriber.
//!
//! `LARDER_HISTORY_SECONDS=600 tests/run server::failovers` repeats the faults for that long.

use super::subscribers::Audience;
use super::*;
use crate::cluster::load::{Stop, seed_and_seconds};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Instant;

/// So many keys of a client are almost certainly on all machines.
const KEYS: i64 = 12;

/// A step of a client, which gets one of its keys and the number of this step for that key, from 1 on.
type Step = fn(&mut [Conn; 2], &str, i64);

const STEPS: [Step; 12] = [
    |[conn, _], key, n| assert_eq!(conn.cmd(&format!("INCR {key}")).int(), n),
    |[conn, _], key, _| assert_eq!(conn.cmd(&format!("EXISTS {key} {key}a {key}b")).int(), 0),
    pipeline,
    |[conn, _], key, n| {
        assert_eq!(script(conn, "return redis.call('incr', KEYS[1])", key).int(), n)
    },
    |[conn, _], key, n| {
        let across = "return redis.call('incr', KEYS[1]) + redis.call('incr', KEYS[1] .. 'b')";
        assert_eq!(script(conn, across, key).int(), 2 * n);
    },
    |[conn, _], key, n| assert_eq!(exec(conn, key, &format!("{{{key}}}b")), pair(n)),
    |[conn, _], key, n| assert_eq!(exec(conn, key, &format!("b{key}")), pair(n)),
    watch,
    queue,
    stream,
    |[conn, _], key, n| {
        assert_eq!(conn.cmd("CLIENT TRACKING ON"), ok());
        assert_eq!(conn.cmd(&format!("INCR {key}")).int(), n);
        assert_eq!(conn.cmd(&format!("GET {key}")).text(), n.to_string());
    },
    |[conn, _], key, n| {
        let value = |n: i64| vec![n as u8; 40_000];
        let old = conn.args(&[b"SET", key.as_bytes(), &value(n), b"GET"]);
        assert!(
            old == if n == 1 { Value::Null } else { Value::Bulk(value(n - 1)) },
            "{:.99}",
            old.text()
        );
        assert_eq!(conn.cmd("PING").text(), "PONG");
    },
];

fn script(conn: &mut Conn, text: &str, key: &str) -> Value {
    conn.args(&[b"EVAL", text.as_bytes(), b"1", key.as_bytes()])
}

fn pair(n: i64) -> Value {
    Value::Array(vec![Value::Int(n); 2])
}

fn exec(conn: &mut Conn, one: &str, other: &str) -> Value {
    conn.send_all(&["MULTI", &format!("INCR {one}"), &format!("INCR {other}"), "EXEC"]);
    assert_eq!([(); 3].map(|()| conn.read().text()), ["OK", "QUEUED", "QUEUED"]);
    conn.read()
}

fn pipeline([conn, _]: &mut [Conn; 2], key: &str, n: i64) {
    let lines =
        |db| format!("SELECT {db}\r\nINCR {key}{db}\r\nINCR {key}{db}\r\nGET {key}{db}\r\n");
    conn.send_raw((0..6).map(lines).collect::<String>().as_bytes());
    for _ in 0..6 {
        let expected = [
            ok(),
            Value::Int(2 * n - 1),
            Value::Int(2 * n),
            Value::Bulk((2 * n).to_string().into()),
        ];
        assert_eq!([(); 4].map(|()| conn.read()), expected);
    }
}

fn watch([conn, _]: &mut [Conn; 2], key: &str, n: i64) {
    loop {
        assert_eq!(conn.cmd(&format!("WATCH {key}")), ok());
        match exec(conn, key, &format!("{{{key}}}b")) {
            Value::NullArray => {}
            reply => return assert_eq!(reply, pair(n)),
        }
    }
}

fn queue([consumer, producer]: &mut [Conn; 2], key: &str, n: i64) {
    let second = if n % 2 == 0 { format!("b{key}") } else { String::new() };
    consumer.send(&format!("BLPOP {key} {second} 0"));
    std::thread::sleep(Duration::from_millis(n as u64 % 3));
    assert_eq!(producer.cmd(&format!("RPUSH {key} {n}")).int(), 1);
    assert_eq!(consumer.read().items()[1].text(), n.to_string());
}

fn stream([consumer, producer]: &mut [Conn; 2], key: &str, n: i64) {
    if n == 1 {
        assert_eq!(producer.cmd(&format!("XGROUP CREATE {key} g 0 MKSTREAM")), ok());
    }
    consumer.send(&format!("XREADGROUP GROUP g c BLOCK 0 STREAMS {key} >"));
    assert_eq!(producer.cmd(&format!("XADD {key} {n} f v")).text(), format!("{n}-0"));
    assert_eq!(consumer.read().items().len(), 1);
    assert_eq!(consumer.cmd(&format!("XACK {key} g {n}-0")).int(), 1);
}

struct Client {
    steps: Arc<AtomicI64>,
    /// Returns its longest step.
    thread: JoinHandle<Duration>,
}

/// A client of each kind at some machines.
pub(super) struct Clients {
    stop: Stop,
    all: Vec<Client>,
}

impl Clients {
    pub(super) fn start(site: &Site, machines: &[usize]) -> Clients {
        let mut clients = Clients { stop: Stop::default(), all: Vec::new() };
        let kinds = |&machine: &usize| (0..STEPS.len()).map(move |kind| (machine, kind));
        for (machine, kind) in machines.iter().flat_map(kinds) {
            site.visit(machine);
            let mut conns = [(); 2].map(|()| Conn::tcp(&site.addr(machine)));
            let (steps, name) = (Arc::<AtomicI64>::default(), fastrand::u64(..));
            let (done, is_stopped) = (steps.clone(), clients.stop.flag());
            let named =
                std::thread::Builder::new().name(format!("step {kind} at machine {machine}"));
            let thread = named.spawn(move || {
                let mut longest = Duration::ZERO;
                for at in (0..).take_while(|_| !is_stopped.load(Relaxed)) {
                    let began = Instant::now();
                    STEPS[kind](&mut conns, &format!("{}x{name}", at % KEYS), at / KEYS + 1);
                    longest = longest.max(began.elapsed());
                    done.store(at, Relaxed);
                }
                longest
            });
            clients.all.push(Client { steps, thread: thread.unwrap() });
        }
        clients.advance();
        clients
    }

    /// Waits until each client has used all its keys again, or has failed.
    pub(super) fn advance(&self) {
        let aims: Vec<_> = self.all.iter().map(|it| it.steps.load(Relaxed) + 2 * KEYS).collect();
        for (client, aim) in self.all.iter().zip(aims) {
            wait_for("the clients", || {
                client.steps.load(Relaxed) > aim || client.thread.is_finished()
            });
        }
    }

    #[track_caller]
    pub(super) fn check(self, servers: &[Server]) {
        self.advance();
        drop(self.stop);
        let pauses: Vec<_> = self.all.into_iter().map(|it| it.thread.join().ok()).collect();
        let errors = pauses.iter().filter(|it| it.is_none()).count();
        println!("{errors} errors, longest pause {:?}", pauses.iter().flatten().max());
        assert_eq!(
            errors,
            0,
            "{}",
            servers.iter().map(Server::stderr).collect::<Vec<_>>().join("\n")
        );
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Kill,
    /// A kill, after which the server starts again at once.
    Restart,
    Freeze,
    /// A freeze that ends about when the links give up, before a takeover.
    Stall,
    Cut,
}

/// Inflicts the faults in turn on the leader and on a follower.
fn outlast(site: &Site, flags: &str, setup: impl FnOnce(&mut Conn), faults: &[Fault]) {
    let (seed, seconds) = seed_and_seconds(0);
    let (mut random, end) =
        (fastrand::Rng::with_seed(seed), Instant::now() + Duration::from_secs(seconds));
    let flags = &format!("{flags} {DEFAULT_TIMEOUTS} --protected-mode no");
    let mut servers = site.three(flags);
    setup(&mut servers[0].conn());
    for round in (0..).take_while(|&round| round < faults.len() || Instant::now() < end) {
        let (fault, is_leader) = (
            faults[round % faults.len()],
            if round < faults.len() { round % 2 == 0 } else { random.bool() },
        );
        let failed = if is_leader { site.leader() } else { site.leader() % 3 + 1 };
        let others = [failed % 3 + 1, (failed + 1) % 3 + 1];
        let set_cut = |is_cut| {
            for other in others {
                site.set_dropped(failed, other, is_cut);
                site.set_dropped(other, failed, is_cut);
            }
        };
        let (clients, audience) = (Clients::start(site, &others), Audience::start(site, &others));
        let doomed = lock_slots(site, failed);
        site.wait_even(&[1, 2, 3]);
        println!("{fault:?} {failed}, leader: {is_leader}");
        let server = &mut servers[failed - 1];
        match fault {
            Fault::Kill | Fault::Restart => server.kill(),
            Fault::Freeze | Fault::Stall => server.freeze(),
            Fault::Cut => set_cut(true),
        }
        drop(doomed);
        match fault {
            Fault::Restart => {}
            Fault::Stall => std::thread::sleep(Duration::from_millis(random.u64(900..1500))),
            _ => clients.advance(),
        }
        match fault {
            Fault::Kill | Fault::Restart => *server = site.machine(failed, flags).ready(),
            Fault::Freeze | Fault::Stall => server.thaw(),
            Fault::Cut => set_cut(false),
        }
        site.wait_even(&[1, 2, 3]);
        clients.check(&servers);
        audience.check(&servers);
    }
}

/// Runs transactions over many slots at a machine. If it fails, their locks are left on slots that other clients use.
fn lock_slots(site: &Site, machine: usize) -> Stop {
    let (stop, mut conn) = (Stop::default(), Conn::tcp(&site.addr(machine)));
    let (is_stopped, pairs) =
        (stop.flag(), (0..300).map(|it| format!(" {it}y 1")).collect::<String>());
    std::thread::spawn(move || {
        while !is_stopped.load(Relaxed) {
            conn.send(&format!("MSETEX 300{pairs}"));
            conn.try_read(Duration::from_secs(1)).filter(|it| *it == Value::Int(1))?;
        }
        Some(())
    });
    stop
}

#[test]
fn a_machine_is_killed_or_frozen() {
    use Fault::*;
    outlast(&Site::new(), "", |_| {}, &[Kill, Freeze, Freeze, Restart, Stall]);
}

#[test]
fn invalidations_on_a_new_link_do_not_fail_the_requests_of_the_broken_one() {
    let site = Site::new();
    let servers = site.three(DEFAULT_TIMEOUTS);
    let (stalled, stop) = (site.leader() % 3 + 1, Stop::default());
    let clients = Vec::from_iter((0..60).map(|number| {
        let (mut conn, is_stopped) = (servers[stalled % 3].conn(), stop.flag());
        assert_eq!(conn.cmd("CLIENT TRACKING ON BCAST"), ok());
        // An invalidation of this key does not fit into the first read of a connection.
        let request = format!("INCR {number:0>200}");
        std::thread::spawn(move || {
            for n in (1..).take_while(|_| !is_stopped.load(Relaxed)) {
                assert_eq!(conn.cmd(&request).int(), n);
            }
        })
    }));
    for _ in 0..2 {
        servers[stalled - 1].freeze();
        std::thread::sleep(Duration::from_millis(1100));
        servers[stalled - 1].thaw();
        site.wait_even(&[1, 2, 3]);
    }
    drop(stop);
    assert_eq!(clients.into_iter().filter_map(|it| it.join().err()).count(), 0);
}

#[test]
fn with_users_logs_and_a_full_cache() {
    let setup = |conn: &mut Conn| {
        assert_eq!(conn.cmd("ACL SETUSER reader on >secret ~* +get"), ok());
        for key in 0..700 {
            assert_eq!(
                conn.args(&[b"SETEX", key.to_string().as_bytes(), b"9999", &random_bytes(100_000)]),
                ok()
            );
        }
    };
    let flags = "--appendonly yes --maxmemory 20mb --maxmemory-policy allkeys-lru";
    outlast(&Site::new(), flags, setup, &[Fault::Freeze, Fault::Kill]);
}

#[test]
fn with_values_on_disk() {
    let flags = "--appendonly yes --maxdisk 1gb --disk-at-once yes";
    outlast(&Site::on_disk(), flags, |_| {}, &[Fault::Kill, Fault::Stall]);
}

#[test]
fn exempt_keys_beside_a_cache_that_is_overwritten() {
    let (site, stop) = (Site::new(), Stop::default());
    let is_stopped = stop.flag();
    let addresses = [1, 2, 3].map(|number| site.addr(number));
    // Without their rule, these writes would evict a client's keys between two of its steps.
    let overwrite = move || {
        for addr in addresses.iter().cycle().take_while(|_| !is_stopped.load(Relaxed)) {
            let Some(mut conn) = Conn::try_tcp(addr) else { continue };
            let key = format!("cache:{}", fastrand::u64(..));
            conn.send(&format!("SETRANGE {key} 200000 x"));
            conn.try_read(Duration::from_millis(100));
            std::thread::sleep(Duration::from_millis(20));
        }
    };
    // The keys of the clients begin with a digit, or with one of these.
    let rules =
        String::from_iter("0123456789b{".chars().map(|it| format!(" --noevict-prefixes {it}")));
    let flags = format!(
        "--appendonly yes --maxmemory 8mb --maxmemory-policy allkeys-random --compression no{rules}"
    );
    let setup = |_: &mut Conn| drop(std::thread::spawn(overwrite));
    outlast(&site, &flags, setup, &[Fault::Kill, Fault::Restart]);
}

#[test]
fn blocked_clients_wait_while_their_server_cannot_confirm_the_users() {
    let site = Site::new();
    let servers = site.three("--standby-timeout 5000");
    assert_eq!(servers[0].conn().cmd("ACL SETUSER reader on >secret ~* +get"), ok());
    let leader = site.leader();
    let follower = &servers[leader % 3];
    let mut consumers = Vec::from_iter((0..24).map(|it| {
        let mut conn = follower.conn();
        conn.send(&match it % 3 {
            0 => format!("BLPOP q{it} 0"),
            1 => format!("BLPOP q{it} other{it} 0"),
            _ => format!("XREAD BLOCK 0 STREAMS q{it} 0"),
        });
        conn
    }));
    wait_for("all block", || {
        follower.conn().cmd("INFO clients").text().contains("blocked_clients:24")
    });
    // The follower finds the elements when its grant has ended, and before the leader renews the grant.
    follower.freeze();
    let producers = Vec::from_iter((0..24).map(|it| {
        let mut conn = servers[leader - 1].conn();
        conn.send(&if it % 3 < 2 { format!("RPUSH q{it} x") } else { format!("XADD q{it} 1 f v") });
        conn
    }));
    std::thread::sleep(Duration::from_millis(1600));
    follower.thaw();
    for (at, consumer) in consumers.iter_mut().enumerate() {
        let reply = consumer.read();
        assert!(matches!(reply, Value::Array(_)), "{at}: {reply:?}");
    }
    drop(producers);
}

#[test]
fn a_node_without_a_standby_outlasts_a_lease_that_ends_before_its_reply() {
    const BUSY: &str =
        "local function now() local t = redis.call('time') return t[1] * 1e3 + t[2] / 1e3 end
        local last = now() + 40 while now() < last do end return redis.call('incr', KEYS[1])";
    let site = Site::new();
    // One standby makes links keep records, and leaves two owners without one.
    let starting = [(1, "1"), (2, "0"), (3, "0")].map(|(number, replicas)| {
        site.machine(number, &format!("--replicas {replicas} {DEFAULT_TIMEOUTS}"))
    });
    let servers = starting.map(Starting::ready);
    Settled::machines(3).with_standbys(1).wait(&servers);
    let (status, leader) = (site.run("cluster status @1:7379").out, site.leader());
    let owner = |number| format!("{}:18379", site.host(number));
    let lacks_standby = |number| {
        let words = [owner(number), "none".to_owned()];
        status.lines().any(|line| line.split_whitespace().take(2).eq(&words))
    };
    let number = (1..=3).find(|&it| it != leader && lacks_standby(it)).unwrap();
    let mut node = Conn::tcp(&owner(number));
    let key =
        ["a", "b", "c"].into_iter().find(|key| node.cmd(&format!("GET {key}")) == Value::Null);
    let mut conn = servers[number - 1].conn();
    let third = &servers[6 - number - leader - 1];
    std::thread::scope(|scope| {
        let client = scope.spawn(|| {
            (1..=60).for_each(|n| assert_eq!(script(&mut conn, BUSY, key.unwrap()).int(), n));
        });
        servers[leader - 1].freeze();
        // This delays the election until the lease has ended, but is too short for the majority to count as lost.
        std::thread::sleep(Duration::from_millis(800));
        third.freeze();
        std::thread::sleep(Duration::from_millis(750));
        third.thaw();
        assert!(client.join().is_ok(), "{}", servers[number - 1].stderr());
    });
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn a_machine_is_cut_off() {
    // The thread ends on one of the machines.
    std::thread::spawn(|| outlast(&Site::with_network(), "", |_| {}, &[Fault::Cut; 2]))
        .join()
        .unwrap();
}

/// Cuts a server off from the leader, whose machine has its standby. Its primary then holds replies back, while its
/// coordinator can still lock a key at the third machine. Checks that the clients of that machine get no error.
fn lock_from_a_machine_without_leader(site: &Site, is_watching: bool) {
    let (leader, status) = (site.leader(), site.status(1));
    let pairs = status["standbys"]["pairs"].as_array().unwrap();
    let is_on = |addr: &Json, number| addr.as_str().unwrap().starts_with(&site.host(number));
    let exposed = pairs.iter().find(|it| is_on(&it["standby"], leader)).unwrap();
    let cut = (1..=3).find(|&number| is_on(&exposed["owner"], number)).unwrap();
    let third = 6 - leader - cut;
    let [near, unlocked, far] = [cut, cut, third].map(|number| {
        let owner = pairs.iter().map(|it| &it["owner"]).find(|it| is_on(it, number)).unwrap();
        let mut node = Conn::tcp(owner.as_str().unwrap());
        let mut unused = std::iter::repeat_with(|| fastrand::u64(..).to_string());
        unused.find(|key| node.cmd(&format!("GET {key}")) == Value::Null).unwrap()
    });
    site.visit(third);
    let mut healthy = Conn::tcp(&site.addr(third));
    site.visit(cut);
    let [mut doomed, mut writer] = [(); 2].map(|()| Conn::tcp(&site.addr(cut)));
    // This opens the links for transactions.
    assert_eq!(exec(&mut doomed, &near, &far), pair(1));
    if is_watching {
        // This script takes its locks before the cut, and the watched key is checked after the cut.
        const SLOW: &str = "local function now() local t = redis.call('time') return t[1] * 1e3 + t[2] / 1e3 end \
            redis.call('mget', KEYS[1], KEYS[2]) local last = now() + 500 while now() < last do end";
        assert_eq!(doomed.cmd(&format!("WATCH {near}")), ok());
        doomed.send_all(&["MULTI", &format!("EVAL \"{SLOW}\" 2 {near} {far}"), "EXEC"]);
        std::thread::sleep(Duration::from_millis(100));
    }
    let set_cut = |is_cut| {
        site.set_dropped(leader, cut, is_cut);
        site.set_dropped(cut, leader, is_cut);
    };

    set_cut(true);
    if is_watching {
        // The reply to the check of the watched key waits behind a write that the standby lacks.
        writer.send(&format!("SET {unlocked} 1"));
    } else {
        doomed.send_all(&["MULTI", &format!("INCR {near}"), &format!("INCR {far}"), "EXEC"]);
    }
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(healthy.cmd(&format!("INCR {far}")), Value::Int(2));
    assert_eq!(healthy.cmd(&format!("INCR {near}")), Value::Int(2));
    set_cut(false);
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn a_machine_is_cut_off_from_the_leader_while_it_holds_locks() {
    let test = || {
        for is_watching in [false, true] {
            let site = Site::with_network();
            // Locks that stay as long as other replies are held back would always exceed this threshold.
            let flags =
                format!("--busy-reply-threshold 4700 {DEFAULT_TIMEOUTS} --protected-mode no");
            let _servers = site.three(&flags);
            lock_from_a_machine_without_leader(&site, is_watching);
        }
    };
    // The thread ends on one of the machines.
    std::thread::spawn(test).join().unwrap();
}
