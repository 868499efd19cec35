//! What clients for Java and .NET ask Sentinels and what they need to hear, as read in their sources. Each exchange also runs
//! against Sentinels of Redis.

use super::*;
use std::collections::BTreeSet;

const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

fn texts(reply: &Value) -> Vec<String> {
    reply.items().iter().map(Value::text).collect()
}

fn sentinel(site: &Site, number: usize) -> String {
    format!("{}:{SENTINEL_PORT}", site.host(number))
}

/// Three Sentinels, and the servers that may be the master.
struct Setup {
    site: Site,
    servers: Vec<Server>,
    _sentinels: Vec<Server>,
}

impl Setup {
    fn larder() -> Setup {
        let site = Site::new();
        Setup { servers: site.three("").into(), site, _sentinels: Vec::new() }
    }

    fn redis() -> Setup {
        let site = Site::new();
        let start = |number, port, lines: String, flags: &[&str]| {
            let (host, file) = (site.host(number), site.path(&format!("{number}-{port}.conf")));
            let own =
                format!("bind {host}\nbind-source-addr {host}\nport {port}\nprotected-mode no\n");
            fs::write(&file, own + &lines).unwrap();
            let mut command = Command::new("redis-server");
            command.arg(file).args(flags).current_dir(site.path(""));
            Server::program(command, &format!("{host}:{port}"))
        };
        let master = format!("{} {PORT}", site.host(1));
        let servers = vec![
            start(1, PORT, "repl-diskless-sync-delay 0".to_owned(), &[]),
            start(2, PORT, format!("replicaof {master}"), &[]),
        ];
        wait_for("the replica", || servers[0].conn().cmd("INFO").text().contains("state=online"));
        let watch = format!(
            "sentinel monitor mymaster {master} 2\nsentinel down-after-milliseconds mymaster 3000\n\
             sentinel failover-timeout mymaster 3000"
        );
        let sentinels =
            (1..=3).map(|number| start(number, SENTINEL_PORT, watch.clone(), &["--sentinel"]));
        Setup { _sentinels: sentinels.collect(), servers, site }
    }

    fn conns(&self) -> impl Iterator<Item = Conn> {
        (1..=3).filter_map(|number| Conn::try_tcp(&sentinel(&self.site, number)))
    }
}

/// Redisson asks a random Sentinel each second, and fails over if that names another master.
fn redisson(setup: &Setup) -> Vec<String> {
    let mut masters = BTreeSet::new();
    for mut conn in setup.conns() {
        assert_eq!(conn.cmd("PING").text(), "PONG");
        masters.insert(texts(&conn.cmd(ADDRESS)));
        for other in conn.cmd("SENTINEL SLAVES mymaster").items() {
            assert!(
                other.field("master-host").is_some() && other.field("master-link-status").is_some()
            );
        }
        for other in conn.cmd("SENTINEL SENTINELS mymaster").items() {
            let [ip, port, flags] =
                ["ip", "port", "flags"].map(|it| other.field(it).unwrap().text());
            assert!(flags.contains("sentinel") && port == SENTINEL_PORT.to_string(), "{other:?}");
            assert!(ip.starts_with(&setup.site.network));
        }
    }
    assert_eq!(masters.len(), 1, "{masters:?}");
    masters.pop_first().unwrap()
}

/// StackExchange.Redis needs a Sentinel to say that it is one, and the master to say that it is the master.
fn stack_exchange(mut conn: Conn) -> Conn {
    for line in ["CLIENT SETNAME host(SE.Redis)", "SENTINEL MASTERS", "CLIENT ID", "PING"] {
        assert!(!matches!(conn.cmd(line), Value::Error(_)), "{line}");
    }
    assert!(conn.cmd("INFO server").text().contains("redis_mode:sentinel\r\n"));
    assert_eq!(conn.cmd("ROLE").items()[0].text(), "sentinel");
    let mut master = Conn::tcp(&texts(&conn.cmd(ADDRESS)).join(":"));
    assert!(master.cmd("INFO server").text().contains("redis_mode:standalone\r\n"));
    assert_eq!(master.cmd("ROLE").items()[0].text(), "master");
    conn.cmd("SUBSCRIBE +sentinel");
    jedis(conn)
}

/// Jedis asks once, and then believes the messages.
fn jedis(mut conn: Conn) -> Conn {
    assert_eq!(conn.cmd("SUBSCRIBE +switch-master").items()[0].text(), "subscribe");
    conn
}

/// Lettuce speaks RESP3, and asks again after a message.
fn lettuce(mut conn: Conn) -> Conn {
    assert_eq!(conn.cmd("HELLO 3").field("mode").unwrap().text(), "sentinel");
    assert_eq!(conn.cmd("SENTINEL MASTER mymaster").field("flags").unwrap().text(), "master");
    conn.cmd("PSUBSCRIBE *");
    conn
}

fn next_switch(conn: &mut Conn) -> String {
    loop {
        let message = texts(&conn.try_read(EVENTUALLY).expect("a message"));
        if let [.., channel, text] = &message[..]
            && channel == "+switch-master"
        {
            return text.clone();
        }
    }
}

#[test]
fn clients_follow_the_master_beside_real_sentinels() {
    for start in [Setup::redis, Setup::larder] {
        let mut setup = start();
        wait_for("the Sentinels know each other", || {
            setup.conns().all(|mut it| it.cmd("SENTINEL SENTINELS mymaster").items().len() == 2)
        });
        let old = redisson(&setup);
        for mut conn in setup.conns() {
            for line in ["GET key", "SET key value", "PUBLISH +switch-master forged", "EVAL 1 0"] {
                assert!(matches!(conn.cmd(line), Value::Error(_)), "{line}");
            }
        }
        let at = setup.servers.iter().position(|it| it.host == old[0]).unwrap();
        let other = sentinel(&setup.site, (at + 1) % 3 + 1);
        let mut listeners = [jedis, lettuce, stack_exchange].map(|begin| begin(Conn::tcp(&other)));
        assert_eq!(setup.servers[at].conn().cmd("SET key value"), ok());
        assert_eq!(setup.servers[at].conn().cmd("WAIT 1 5000").int(), 1);
        setup.servers[at].kill();
        let told = listeners.each_mut().map(next_switch);
        let new: Vec<_> = told[0].split(' ').skip(3).collect();
        wait_for("all agree", || {
            setup
                .conns()
                .all(|mut it| matches!(&it.cmd(ADDRESS), it @ Value::Array(_) if texts(it) == new))
        });
        let switch = format!("mymaster {} {}", old.join(" "), redisson(&setup).join(" "));
        assert!(told.iter().all(|it| *it == switch) && old != new, "{told:?}");
        assert_eq!(Conn::tcp(&new.join(":")).cmd("GET key").text(), "value");
    }
}

#[test]
fn the_port_for_clients_tells_the_same_beside_real_sentinels() {
    let site = Site::new();
    let mut servers = site.three("--cluster-mode yes");
    let old = texts(&servers[0].conn().cmd(ADDRESS));
    let at = servers.iter().position(|it| it.host == old[0]).unwrap();
    // Clients of Redis Cluster see one shard, and so know whom to ask next.
    let shard = |server: &Server| {
        let slots = server.conn().cmd("CLUSTER SLOTS");
        slots.items()[0].items()[2..].iter().map(|it| it.items()[0].text()).collect::<Vec<_>>()
    };
    for server in &servers {
        assert_eq!(texts(&server.conn().cmd(ADDRESS)), old);
        assert!(shard(server)[0] == old[0] && shard(server).len() == 3, "{:?}", shard(server));
    }
    let mut listeners = [jedis, |mut conn: Conn| {
        conn.cmd("PSUBSCRIBE +*");
        conn
    }]
    .map(|begin| begin(servers[(at + 1) % 3].conn()));
    let script = r#"EVAL "return redis.call('publish', '+switch-master', 'forged')" 0"#;
    for line in ["PUBLISH +switch-master forged", script] {
        servers[at].conn().cmd(line);
    }
    servers[at].kill();
    // Subscribers are disconnected when their channel's node fails, and then ask again.
    for listener in &mut listeners {
        while let Some(message) = listener.try_read(Duration::from_secs(5)) {
            assert!(!texts(&message).contains(&"forged".to_owned()));
        }
    }
    let other = &servers[(at + 1) % 3];
    wait_for("another master", || shard(other)[0] != old[0]);
    wait_for(
        "both tell it",
        || matches!(&other.conn().cmd(ADDRESS), it @ Value::Array(_) if texts(it)[0] == shard(other)[0]),
    );
}

#[test]
fn the_sentinel_has_its_own_password() {
    let site = Site::new();
    fs::write(site.path("password"), "other\n").unwrap();
    let flags = format!("--requirepass secret --sentinel-port {SENTINEL_PORT}");
    let server = site.alone(&flags);
    // Predis 1 sends none.
    assert_eq!(texts(&Conn::tcp(&sentinel(&site, 1)).cmd(ADDRESS)).join(":"), server.addr);
    stop(server);
    let _server = site.alone(&format!("{flags} --sentinel-password-file password"));
    let mut conn = Conn::tcp(&sentinel(&site, 1));
    assert!(
        format!("{:?}{:?}", conn.cmd(ADDRESS), conn.cmd("AUTH secret")).matches("Error").count()
            == 2
    );
    assert_eq!(conn.cmd("AUTH other"), ok());
    assert_eq!(texts(&conn.cmd(ADDRESS)).len(), 2);
}

#[test]
fn redis_insight_sees_a_server_with_keys() {
    let site = Site::new();
    let server = site.alone("");
    let mut conn = server.conn();
    assert_eq!(conn.cmd("CLIENT SETNAME redisinsight-common-1a2b3c4d"), ok());
    let redis = Server::redis(&[]);
    let [ours, theirs] =
        [&mut conn, &mut redis.conn()].map(|it| format!("{:?}", it.cmd("SENTINEL MASTERS")));
    assert_eq!(ours.split('\'').next(), theirs.split('\'').next());
    assert_eq!(conn.cmd("SCAN 0").items().len(), 2);
}
