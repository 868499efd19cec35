//! Several machines, which fail, come and go under writes.

use super::*;
use crate::cluster::gate::Gate;
use crate::util::noise;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::JoinHandle;

/// A client at each machine that writes ever new keys.
pub(super) struct Writers {
    is_over: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
    threads: Vec<JoinHandle<Vec<String>>>,
}

impl Writers {
    pub(super) fn start(site: &Site) -> Writers {
        let (is_over, count) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let start = |machine| {
            let (addr, is_over, count) = (site.addr(machine), is_over.clone(), count.clone());
            std::thread::spawn(move || {
                let (mut conn, mut written) = (None, Vec::new());
                for number in (0..).take_while(|_| !is_over.load(Relaxed)) {
                    std::thread::sleep(Duration::from_millis(2));
                    let Some(mut open) = conn.take().or_else(|| Conn::try_tcp(&addr)) else {
                        continue;
                    };
                    let key = format!("{machine}:{number}");
                    open.send(&format!("SET {key} 1"));
                    let reply = open.try_read(Duration::from_secs(1));
                    if reply == Some(ok()) {
                        count.fetch_add(1, Relaxed);
                        written.push(key);
                    }
                    conn = reply.map(|_| open);
                }
                written
            })
        };
        Writers { threads: (1..=3).map(start).collect(), is_over, count }
    }

    pub(super) fn wait_progress(&self) {
        let aim = self.count.load(Relaxed) + 200;
        wait_for("writes", || self.count.load(Relaxed) > aim);
    }

    pub(super) fn check(mut self, server: &Server) {
        self.is_over.store(true, Relaxed);
        let keys: Vec<_> = self.threads.drain(..).flat_map(|it| it.join().unwrap()).collect();
        assert_eq!(
            server.conn().cmd(&format!("EXISTS {}", keys.join(" "))).int(),
            keys.len() as i64
        );
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.is_over.store(true, Relaxed);
    }
}

/// Waits until the two others have all slots.
fn wait_taken_over(site: &Site, failed: usize) {
    site.wait_status(failed % 3 + 1, |status| {
        let up = status["machines"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|it| it["address"] != site.addr(failed));
        up.filter_map(|it| it["slots"].as_u64()).sum::<u64>() == 16_384
    });
}

#[test]
fn any_machine_may_fail_in_any_way() {
    let site = Site::new();
    let mut servers = site.three("");
    servers.iter().for_each(assert_no_warning);
    let writers = Writers::start(&site);
    let first = fastrand::usize(..3);
    for (fault, at) in
        ["kill", "freeze", "reboot", "replace"].into_iter().zip((0..3).cycle().skip(first))
    {
        println!("{fault} {}", at + 1);
        writers.wait_progress();
        match fault {
            "freeze" => servers[at].freeze(),
            "reboot" => assert!(servers[at].terminate().success(), "{}", servers[at].stderr()),
            _ => servers[at].kill(),
        }
        wait_taken_over(&site, at + 1);
        writers.wait_progress();
        if fault == "replace" {
            fs::remove_dir_all(site.path(&(at + 1).to_string())).unwrap();
        }
        match fault {
            "freeze" => servers[at].thaw(),
            _ => servers[at] = site.machine(at + 1, "").ready(),
        }
        site.wait_even(&[1, 2, 3]);
    }
    writers.check(&servers[0]);
}

#[test]
fn machines_come_and_go_with_one_command() {
    let site = Site::new();
    let [first, mut second, third] = site.three("--appendonly yes");
    let writers = Writers::start(&site);
    let fourth = site.machine(4, "--appendonly yes").ready();
    site.wait_even(&[1, 2, 3, 4]);
    // Its own coordinator is asked.
    site.run(&format!("cluster leave @2 {}", second.addr)).ok();
    assert!(second.wait_exit().success(), "{}", second.stderr());
    site.wait_even(&[1, 3, 4]);

    // One at another address replaces it.
    drop(first);
    let fifth = site.machine(5, "--appendonly yes").ready();
    site.run(&format!("cluster leave @1 {}", third.addr)).ok();
    site.wait_even(&[3, 4, 5]);

    // None does.
    let _second = site.machine(2, "--appendonly yes").ready();
    site.wait_even(&[2, 3, 4, 5]);
    drop(fourth);
    wait_taken_over(&site, 4);
    site.wait_status(3, |status| machines(status)[2].contains("down"));
    site.run(&format!("cluster leave @4 {}", third.addr)).ok();
    site.wait_even(&[2, 3, 5]);
    writers.check(&fifth);
}

#[test]
fn leave_removes_a_primary_while_a_restarted_server_has_none() {
    let site = Site::new();
    let mut servers = site.three("");
    let fourth = site.machine(4, "").ready();
    site.wait_even(&[1, 2, 3, 4]);
    store(&mut servers[0].conn(), 1000);
    let status = site.status(1);
    let standby_of = |number| {
        let is_on = |node: &Json, number| node.as_str().unwrap().starts_with(&site.host(number));
        let mut pairs = status["standbys"]["pairs"].as_array().unwrap().iter();
        let pair = pairs.find(|pair| is_on(&pair["owner"], number)).unwrap();
        (1..=4).find(|&other| is_on(&pair["standby"], other)).unwrap()
    };
    // This server and the fourth hand their slots to different ones, which then have two primaries each.
    let is_apart = |number| number != 4 && number != standby_of(4);
    let number = (1..4).find(|&it| is_apart(it) && is_apart(standby_of(it))).unwrap();
    stop(fourth);
    assert!(servers[number - 1].terminate().success());
    servers[number - 1] = site.machine(number, "").ready();
    site.wait_status(number, |status| {
        machines(status).iter().filter(|it| it.contains(" up ")).count() == 3
    });
    site.run(&format!("cluster leave @4 {}", site.addr(number))).ok();
    site.wait_even(&[1, 2, 3]);
    assert_stored(&mut servers[0].conn(), 1000);
}

#[test]
fn leave_succeeds_if_the_voter_is_removed_just_before_its_order() {
    let site = Arc::new(Site::new());
    let [first, _second, third] = site.three("");
    drop(third);
    wait_taken_over(&site, 3);
    site.wait_status(1, |status| machines(status)[2].contains("down"));
    let was_overtaken = Arc::new(AtomicBool::new(false));
    let overtake = {
        let (site, was_overtaken) = (site.clone(), was_overtaken.clone());
        move || {
            site.run(&format!("cluster voters remove {} {}", site.addr(3), site.addr(1))).ok();
            was_overtaken.store(true, Relaxed);
        }
    };
    let _gate = Gate::open_watching(&site.addr(9), &first.addr, "VOTERS", overtake);
    site.run(&format!("cluster leave @3 {}", site.addr(9))).ok();
    assert!(was_overtaken.load(Relaxed));
}

#[test]
#[ignore = "needs the latest release: .ci/long upgrade"]
fn the_latest_release_is_replaced_under_writes() {
    use super::types::run;
    const FLAGS: &str = "--appendonly yes";
    let mut site = Site::new();
    let latest = std::env::var("LARDER_TEST_LATEST").expect("the path of that release");
    let this = std::mem::replace(&mut site.program, latest);
    let mut servers = site.three(FLAGS);
    for line in ["ACL SETUSER app on >secret +@all", "CONFIG SET slowlog-max-len 7"] {
        assert_eq!(servers[0].conn().cmd(line), ok());
    }
    store(&mut servers[0].conn(), 1000);
    run(&mut servers[0].conn(), "FT.CREATE i PREFIX 1 doc SCHEMA n NUMERIC");
    (0..50).for_each(|it| drop(run(&mut servers[0].conn(), &format!("HSET doc{it} n {it}"))));
    let writers = Writers::start(&site);
    site.program = this;
    for at in 0..3 {
        assert!(servers[at].terminate().success(), "{}", servers[at].stderr());
        servers[at] = site.machine(at + 1, FLAGS).ready();
        if at == 2 {
            site.wait_status(1, |status| {
                status["warnings"].to_string().contains("feature level 5")
            });
            site.run(&format!("cluster upgrade {}", site.addr(1))).ok();
        }
        site.wait_even(&[1, 2, 3]);
        writers.wait_progress();
        // Transactions, scripts and blocked clients, whose coordinator and nodes have different releases.
        super::failovers::Clients::start(&site, &[1, 2, 3]).check(&servers);
        for mut conn in servers.iter().map(Server::conn) {
            assert_stored(&mut conn, 1000);
            assert_eq!(setting(&mut conn, "slowlog-max-len"), "7");
            let page = run(&mut conn, "FT.SEARCH i @n>9 SORTBY n LIMIT 39 5");
            assert_eq!(page.items()[2].field("n").unwrap().text(), "49");
            let groups = run(&mut conn, "FT.AGGREGATE i * GROUPBY 0 REDUCE SUM 1 @n AS sum");
            assert_eq!(groups.items()[1].field("sum").unwrap().text(), "1225");
            assert_eq!(conn.cmd("AUTH app secret"), ok());
        }
    }
    writers.check(&servers[0]);
    for (of, key) in super::types::TYPES.iter().zip('a'..) {
        assert_eq!(servers[0].conn().cmd(&of.create(&format!("new:{key}"), 100)), ok());
    }
    // These links were opened at the previous feature level.
    let clients = super::failovers::Clients::start(&site, &[1, 2]);
    servers[2].kill();
    clients.check(&servers);
}

/// The steps of docs/upgrade.md.
#[test]
fn rebalance_waits_until_the_next_machine_may_stop() {
    let site = Site::new();
    let mut servers = site.three("");
    store(&mut servers[0].conn(), 5000);
    let rebalance = |number| format!("cluster rebalance {} --nodes 3", site.addr(number));
    assert!(servers[2].terminate().success());
    wait_taken_over(&site, 3);
    let (mut waiting, lines) = Server::launch(&mut site.command(&rebalance(1)));
    assert_eq!(lines.recv_timeout(EVENTUALLY).unwrap(), "2 of 3 nodes are up: waiting for 1 more");
    site.run(&format!("cluster rebalance {} --nodes 2", site.addr(1))).ok();
    servers[2] = site.machine(3, "").ready();
    assert!(waiting.wait_exit().success(), "{}", waiting.last_words());

    for number in [1, 2] {
        assert!(servers[number - 1].terminate().success());
        let starting = site.machine(number, "");
        wait_for("it listens", || Conn::try_tcp(&site.addr(number)).is_some());
        site.run(&rebalance(number)).ok();
        let status = site.run(&format!("cluster status {} --json", site.addr(number))).out;
        let status: Json = serde_json::from_str(&status).unwrap();
        assert_eq!(machines(&status), [1, 2, 3].map(|it| format!("{} up 1 1 1", site.addr(it))));
        assert_eq!(status["standbys"]["unprotected_slots"], 0, "{status}");
        servers[number - 1] = starting.ready();
    }
    assert_stored(&mut servers[0].conn(), 5000);
}

#[test]
fn the_next_leader_does_not_show_a_machine_that_has_left() {
    let site = Site::new();
    let mut servers = site.three("");
    let fourth = site.machine(4, "").ready();
    site.wait_even(&[1, 2, 3, 4]);
    drop(fourth);
    wait_taken_over(&site, 4);
    site.wait_status(1, |status| machines(status)[3].contains("down"));
    site.run(&format!("cluster leave @4 {}", site.addr(1))).ok();
    site.wait_even(&[1, 2, 3]);

    let leader =
        |status: &Json| (1..=3).find(|&it| status["service"]["authority"] == site.addr(it));
    let status = |number| -> Json {
        serde_json::from_str(&site.run(&format!("cluster status {} --json", site.addr(number))).out)
            .unwrap()
    };
    let first = leader(&status(1)).unwrap();
    servers[first - 1].kill();
    wait_taken_over(&site, first);
    let shown = machines(&status(first % 3 + 1));
    assert_eq!(shown.len(), 3, "{shown:?}");
}

#[test]
fn a_server_that_ran_alone_becomes_the_first_of_three() {
    let site = Site::new();
    let alone = site.alone("--dir 1 --databases 20");
    let mut conn = alone.conn();
    assert_eq!(conn.cmd("SELECT 19"), ok());
    store(&mut conn, 5000);
    stop(alone);
    fs::copy(site.path("1/cluster.key"), site.path("key")).unwrap();
    let mut servers = site.three("--databases 20");
    // Then all stop at once, and then one after the other.
    for round in 0..3 {
        let mut conn = servers[round].conn();
        assert_eq!(conn.cmd("SELECT 19"), ok());
        assert_stored(&mut conn, 5000);
        if round == 0 {
            servers.iter().for_each(assert_no_warning);
            servers.iter().for_each(|it| it.signal("TERM"));
            servers.iter_mut().for_each(|it| assert!(it.wait_exit().success(), "{}", it.stderr()));
        } else if round == 1 {
            servers.iter_mut().for_each(|it| assert!(it.terminate().success(), "{}", it.stderr()));
        } else {
            break;
        }
        servers = site.three("--databases 20");
    }
}

#[test]
fn machines_that_ran_alone_join_unless_they_have_keys() {
    for with_keys in [&[][..], &[2], &[1, 2]] {
        let site = Site::new();
        for number in 1..=3 {
            let log = if number == 3 { "yes" } else { "no" };
            let line =
                format!("server --bind @{number} --port {PORT} --dir {number} --appendonly {log}");
            let server = site.launch(&line, site.addr(number)).ready();
            if with_keys.contains(&number) {
                store(&mut server.conn(), 1000 * number);
            }
            stop(server);
        }
        let servers = [1, 2, 3].map(|number| site.machine(number, "")).map(Starting::ready);
        if with_keys.len() < 2 {
            site.wait_even(&[1, 2, 3]);
        } else {
            wait_for("a warning", || {
                servers.iter().any(|it| it.stderr().contains("an empty --dir"))
            });
        }
        with_keys
            .iter()
            .for_each(|number| assert_stored(&mut servers[number - 1].conn(), 1000 * number));
    }
}

#[test]
fn removing_a_dead_machine_tells_what_does_not_fit() {
    let site = Site::new();
    let [first, second, third] = site.three("");
    let mut conn = first.conn();
    assert_eq!(conn.cmd("CONFIG SET maxmemory 24mb maxmemory-policy noeviction"), ok());
    for number in 0..5400 {
        assert_eq!(conn.args(&[b"SET", format!("{number}").as_bytes(), &noise(10_000)]), ok());
    }
    site.wait_even(&[1, 2, 3]);
    drop(third);
    wait_taken_over(&site, 3);
    // The cluster knows nothing of the machine after a restart but that it is a voter.
    let mut servers = [first, second];
    site.run(&format!("cluster stop {}", site.addr(1))).ok();
    servers.iter_mut().for_each(|it| assert!(it.wait_exit().success()));
    let servers = [1, 2].map(|number| site.machine(number, "")).map(Starting::ready);
    let mut conn = servers[0].conn();
    assert_eq!(conn.cmd("CONFIG SET maxmemory 24mb"), ok());
    site.wait_status(1, |status| machines(status).last().is_some_and(|it| it.contains("down")));
    let leave = format!("cluster leave @3 {}", site.addr(1));
    let refused = site.run(&leave);
    assert!(
        refused.code == Some(1) && refused.err.contains("keys would be lost"),
        "{}{}",
        refused.out,
        refused.err
    );
    assert_eq!(conn.cmd("DBSIZE").int(), 5400);
    assert_eq!(conn.cmd("CONFIG SET maxmemory-policy allkeys-lru"), ok());
    let refused = site.run(&leave);
    assert!(refused.code == Some(1) && refused.err.contains("would be evicted"), "{refused:?}");
    assert_eq!(conn.cmd("DBSIZE").int(), 5400);
    let output = site.run(&format!("{leave} --force"));
    assert!(
        output.out.contains("keys were evicted") || output.out.contains("keys are lost"),
        "{}{}",
        output.out,
        output.err
    );
    site.wait_status(1, |status| {
        machines(status) == [1, 2].map(|it| format!("{} up 1 1 1", site.addr(it)))
    });
}

/// Compression must not make full servers look as if they had room.
#[test]
fn a_machine_leaves_a_full_cache_only_by_force() {
    for compression in ["no", "yes"] {
        let site = Site::new();
        let flags =
            format!("--maxmemory 4mb --maxmemory-policy allkeys-lru --compression {compression}");
        let [first, _second, mut third] = site.three(&flags);
        let (mut conn, mut keys) = (first.conn(), 0..);
        let evicted = |number| super::types::info(&mut site.node(number, 0), "evicted_keys");
        // On a busy machine, the first evictions come while compression could still make room for the leave.
        for _ in 0..4 {
            std::thread::sleep(Duration::from_millis(500));
            let before = [1, 2, 3].map(|number| (number, evicted(number)));
            while before.iter().any(|&(number, count)| evicted(number) == count) {
                let field =
                    |at| format!(",measurement_{at}_of_the_day:{}", fastrand::u32(..100_000));
                let pair = |key| format!(" r:{key} {}", String::from_iter((0..20).map(field)));
                let pairs = String::from_iter(keys.by_ref().take(200).map(pair));
                assert_eq!(conn.cmd(&format!("MSET{pairs}")), ok());
            }
        }
        let leave = format!("cluster leave @3 {}", first.addr);
        let refused = site.run(&leave);
        assert_eq!(refused.code, Some(1), "{refused:?}");
        for words in ["keys would be evicted", "Raise its maxmemory", "--force"] {
            assert!(refused.err.contains(words), "{refused:?}");
        }
        let own = format!("LARDER LEAVE {}:{}", site.host(3), PORT + 11_000);
        assert!(site.node(3, 0).cmd(&own).text().contains("ask a coordinator"));
        site.wait_even(&[1, 2, 3]);

        let forced = site.run(&format!("{leave} --force"));
        assert!(
            forced.out.contains("keys were evicted") || forced.out.contains("keys are lost"),
            "{forced:?}"
        );
        third.wait_exit();
        site.wait_even(&[1, 2]);
    }
}

#[test]
fn a_machine_that_has_just_come_back_leaves_whole() {
    let site = Site::new();
    let [first, _second, third] = site.three("");
    store(&mut first.conn(), 1000);
    drop(third);
    wait_taken_over(&site, 3);
    let _third = site.machine(3, "--databases 20").ready();
    site.wait_status(1, |status| status["warnings"].to_string().contains("mixed_databases"));
    site.run(&format!("cluster leave @3 {}", first.addr)).ok();
    site.wait_even(&[1, 2]);
    assert_stored(&mut first.conn(), 1000);
}

#[test]
fn a_master_changes_only_when_it_fails() {
    let site = Site::new();
    let mut servers = site.three("");
    for server in &servers {
        assert_eq!(server.conn().cmd(r#"CONFIG SET sentinel-master-name "a b c""#), ok());
    }
    let masters = |server: &Server| {
        let all = server.conn().cmd("SENTINEL MASTERS");
        all.items().iter().map(|it| it.field("ip").unwrap().text()).collect::<Vec<_>>()
    };
    let hosts = [1, 2, 3].map(|number| site.host(number));
    wait_for("one name each", || servers.iter().all(|it| masters(it) == hosts));
    let leader = |server: &Server| {
        let voters = site.run(&format!("cluster voters {}", server.addr)).ok();
        (0..3).find(|at| voters.contains(&format!("led by {}", site.addr(at + 1)))).unwrap()
    };
    // A leader that hears nobody must not call clients to itself.
    let at = leader(&servers[0]);
    [1, 2].iter().for_each(|next| servers[(at + next) % 3].freeze());
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(masters(&servers[at]), hosts);
    [1, 2].iter().for_each(|next| servers[(at + next) % 3].thaw());
    site.wait_even(&[1, 2, 3]);

    let at = leader(&servers[0]);
    let before = masters(&servers[at]);
    servers[at].kill();
    let other = &servers[(at + 1) % 3];
    wait_for("another master", || !masters(other).contains(&hosts[at]));
    assert!(masters(other).iter().zip(&before).all(|(now, old)| now == old || *old == hosts[at]));
}

#[test]
fn servers_mix_with_separate_roles() {
    let site = Site::new();
    let server = site.alone("--dir 1 --cluster-key-file key --maxmemory 100mb --replicas 0");
    store(&mut server.conn(), 1000);
    let join = format!("--cluster-key-file key --join @1:{}", PORT + 10_000);
    let start = |line: String| Server::spawn_command(site.command(&line));
    let node = start(format!("node @2:{PORT} {join} --maxmemory 100mb"));
    let coordinator = start(format!("coordinator @2:{} {join}", PORT + 1));
    site.run(&format!("cluster rebalance {} --nodes 2", coordinator.addr)).ok();
    let rows = [format!("{} up 1 1 0", server.addr), format!("{} up 1 1 0", site.host(2))];
    site.wait_status(1, |status| machines(status) == rows);
    assert!(node.conn().cmd("DBSIZE").int() > 0);
    assert_stored(&mut coordinator.conn(), 1000);
}

/// A third of the keys are at the node of the same process.
#[test]
fn a_server_answers_for_its_own_node_in_order_and_after_the_standby() {
    let site = Site::new();
    let servers = site.three("");
    let mut conn = servers[0].conn();
    let pipeline = |key: usize| {
        format!("SET {key} 0\r\nINCR other\r\nMSET {key} 5 x 0\r\nINCR {key}\r\nGET {key}\r\n")
    };
    for round in 0..20 {
        conn.send_raw((0..60).map(pipeline).collect::<String>().as_bytes());
        for key in 1..=60 {
            let expected =
                [ok(), Value::Int(60 * round + key), ok(), Value::Int(6), Value::Bulk("6".into())];
            assert_eq!([(); 5].map(|()| conn.read()), expected);
        }
    }
    let mut conns: Vec<_> = (0..120).map(|_| servers[0].conn()).collect();
    // Without a majority, nobody revokes the stream.
    servers[1..].iter().for_each(Server::freeze);
    for (number, conn) in conns.iter_mut().enumerate() {
        conn.send(&if number < 60 {
            format!("SET {number} secret")
        } else {
            format!("GET {}", number - 60)
        });
    }
    for mut conn in conns {
        let reply = conn.try_read(EVENTUALLY);
        let is_safe = |it: &Value| matches!(it, Value::Error(_)) || *it == Value::Bulk("6".into());
        assert!(reply.as_ref().is_none_or(is_safe), "{reply:?}");
    }
}

#[test]
fn every_parameter_for_nodes_reaches_primaries_and_standbys() {
    let site = Site::on_disk();
    let servers = site.three("");
    // The first value is not stored, since it replaces no stored one.
    let mut changes = vec![("save", String::new())];
    let conn = &mut servers[0].conn();
    for row in include_str!("../../docs/parameters.md").lines() {
        let [_, name, _, "nodes", ..] = Vec::from_iter(row.split('|').map(str::trim))[..] else {
            continue;
        };
        let name = name.trim_matches('`');
        let value = match (name, &*setting(conn, name)) {
            ("maxmemory-policy", _) => "allkeys-lfu".to_owned(),
            ("save", _) => "900 5".to_owned(),
            ("appendfsync", _) => "no".to_owned(),
            ("export-stream-format", _) => "new".to_owned(),
            ("stats-separator", _) => "/".to_owned(),
            ("notify-keyspace-events", _) => "gE".to_owned(),
            ("recovery", _) => "exact".to_owned(),
            ("noevict-prefixes", _) => "job:".to_owned(),
            ("noevict-databases", _) => "1".to_owned(),
            ("maxdisk", _) => (1u64 << 30).to_string(),
            ("redis-version", _) => "8.2.0".to_owned(),
            // Only coordinators use these.
            ("atomicity" | "colocate" | "colocate-auto", _) => continue,
            (_, "yes") => "no".to_owned(),
            (_, "no") => "yes".to_owned(),
            (_, number) => number.parse::<u64>().expect(name).abs_diff(1).to_string(),
        };
        changes.push((name, value));
    }
    assert!(changes.len() > 30);
    for (name, value) in changes {
        assert_eq!(conn.cmd(&format!("CONFIG SET {name} \"{value}\"")), ok(), "{name}");
        for (number, other) in (1..=3).flat_map(|number| [(number, 0), (number, 1)]) {
            let node = &mut site.node(number, other);
            wait_for(&format!("{name} at {number}, {other}"), || setting(node, name) == value);
        }
    }
}
