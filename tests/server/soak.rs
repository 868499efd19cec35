//! Three servers with standbys, logs and a full, compressed cache with a disk tier serve through many faults, and stay the same size.

mod clients;
mod levels;

use super::*;
use crate::cluster::load::from_environment;
use crate::cluster::partition::{HOSTS, Side, enter, ip, three_machines};
use crate::util::wait_within;
use clients::Clients;
use levels::Levels;
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Instant;

/// Only keys of the cache have a TTL, so no other is evicted.
const FLAGS: &str = "--join @1,@2,@3 --replicas 1 --cluster-key-file key --protected-mode no --appendonly yes \
    --auto-aof-rewrite-min-size 16mb --maxmemory 16mb --maxdisk 40mb --maxmemory-policy volatile-lru";

#[derive(Clone, Copy, Debug)]
enum Event {
    Pause,
    CutMachine,
    CutWire,
    CutAll,
    Stop,
    Kill,
    Backup,
    RollingRestart,
    RollOthers,
    StopAll,
    KillAll,
}

struct Soak {
    servers: Vec<Server>,
    sides: [Side; 3],
    site: Site,
    random: fastrand::Rng,
}

impl Soak {
    fn start(seed: u64) -> Soak {
        let (sides, site) =
            (three_machines(), Site { network: "10.77.0".into(), ..Site::on_disk() });
        let random = fastrand::Rng::with_seed(seed);
        let mut soak = Soak { servers: Vec::new(), sides, site, random };
        soak.servers = [0, 1, 2].map(|at| soak.launch(at)).map(Starting::ready).into();
        soak.site.wait_even(&[1, 2, 3]);
        soak
    }

    /// Starts the server of a machine, and moves this thread to the first machine.
    fn launch(&self, at: usize) -> Starting {
        let line = format!("server --bind {} --port {PORT} --dir {at} {FLAGS}", HOSTS[at]);
        enter(&self.sides[at].door());
        let starting = self.site.launch(&line, self.site.addr(at + 1));
        enter(&self.sides[0].door());
        starting
    }

    fn restart(&mut self, machines: &[usize], signal: &str) {
        machines.iter().for_each(|&at| self.servers[at].signal(signal));
        for &at in machines {
            let status = self.servers[at].wait_exit();
            assert!(status.success() || signal == "KILL", "{status}");
            println!("{}", self.servers[at].last_words());
        }
        self.last_a_while();
        let starting = Vec::from_iter(machines.iter().map(|&at| (at, self.launch(at))));
        for (at, server) in starting {
            // On a busy machine, six logs take longer to load than other tests allow for a start.
            let addr = self.site.addr(at + 1);
            wait_within("the server serves", 2 * EVENTUALLY, || {
                TcpStream::connect(&addr).is_ok() && Conn::tcp(&addr).cmd("PING").text() == "PONG"
            });
            self.servers[at] = server.ready();
        }
    }

    /// Restarts servers one by one, as docs/upgrade.md says.
    fn roll(&mut self, machines: &[usize]) {
        for &at in machines {
            self.restart(&[at], "TERM");
            self.site.run(&format!("cluster rebalance {} --nodes 3", self.site.addr(at + 1))).ok();
        }
    }

    /// With `everysec`, a kill may lose the last writes of a node whose standby is not in sync at that moment.
    fn kill(&mut self, machines: &[usize], clients: &Clients) {
        self.set("appendfsync always");
        clients.wait_progress();
        self.restart(machines, "KILL");
        self.set("appendfsync everysec");
    }

    fn set(&self, setting: &str) {
        let line = format!("CONFIG SET {setting}");
        wait_for(&line, || {
            let mut conn = self.servers[0].conn();
            conn.send(&line);
            conn.try_read(EVENTUALLY) == Some(ok())
        });
    }

    /// Drops the packets from machines to others.
    fn cut(&mut self, is_cut: impl Fn(usize, usize) -> bool) {
        let all = (0..3).flat_map(|from| (0..3).map(move |to| (from, to)));
        let ways = Vec::from_iter(all.filter(|&(from, to)| from != to && is_cut(from, to)));
        for verb in ["add", "del"] {
            for &(from, to) in &ways {
                ip(&self.sides[from], &format!("rule {verb} to {} table 9", HOSTS[to]));
            }
            if verb == "add" {
                self.last_a_while();
            }
        }
    }

    /// Sleeps for 0.1 to 10 s: below `standby-timeout` as well as far above a lease.
    fn last_a_while(&mut self) {
        sleep(Duration::from_secs_f64(0.1 * 100f64.powf(self.random.f64())));
    }

    fn inflict(&mut self, event: Event, clients: &Clients) {
        // The first server keeps running, so that it shows what leaks.
        let (any, other) = (self.random.usize(..3), self.random.usize(1..3));
        match event {
            Event::Pause => {
                self.servers[any].freeze();
                self.last_a_while();
                self.servers[any].thaw();
            }
            Event::CutMachine => self.cut(|from, to| from == any || to == any),
            Event::CutWire => self.cut(|from, to| from != any && to != any),
            Event::CutAll => self.cut(|_, _| true),
            Event::Stop => self.restart(&[other], "TERM"),
            Event::Kill => self.kill(&[other], clients),
            Event::RollingRestart => self.roll(&[0, 1, 2]),
            Event::RollOthers => self.roll(&[1, 2]),
            Event::StopAll => self.restart(&[0, 1, 2], "TERM"),
            Event::KillAll => self.kill(&[0, 1, 2], clients),
            Event::Backup => {
                let before = clients.acknowledged();
                let output = self.site.run(&format!("backup backup {}", self.site.addr(any + 1)));
                assert_eq!(output.code, Some(0), "{output:?}");
                let line = format!("server --bind @1 --port {} --maxmemory 64mb", PORT + 1);
                let line = format!("{line} --protected-mode no");
                let target = self.site.launch(&line, format!("{}:{}", HOSTS[0], PORT + 1)).ready();
                self.site.run(&format!("restore backup {}", target.addr)).ok();
                before.check(&mut target.conn());
            }
        }
    }

    fn info(&self, field: &str) -> u64 {
        let info = self.servers[0].conn().cmd("INFO").text();
        let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value.map_or(0, |it| it.parse().unwrap())
    }
}

impl Drop for Soak {
    fn drop(&mut self) {
        self.servers.iter().for_each(|server| println!("{}", server.stderr()));
    }
}

#[test]
#[ignore = "takes half an hour: .ci/long soak"]
fn nothing_is_lost_and_nothing_grows() {
    use Event::*;
    let seed = from_environment("LARDER_HISTORY_SEED", 1);
    let length = Duration::from_secs(from_environment("LARDER_SOAK_SECONDS", 1800));
    let mut soak = Soak::start(seed);
    assert_eq!(soak.servers[0].conn().cmd(clients::INDEX), ok());
    clients::fill(&mut soak.servers[0].conn(), || soak.info("evicted_keys") > 0);
    let clients = Clients::start(&soak.sides, seed);
    clients.wait_progress();
    let (began, mut levels) = (Instant::now(), Levels::default());
    let mut next = vec![Backup, KillAll, StopAll, RollingRestart];
    while began.elapsed() < length {
        if next.is_empty() {
            next = vec![Pause, CutMachine, CutWire, CutAll, Stop, Kill, Backup, RollOthers];
            soak.random.shuffle(&mut next);
        }
        let event = next.pop().unwrap();
        eprintln!("{:>5} s: {event:?}, {}", began.elapsed().as_secs(), clients.tally());
        soak.inflict(event, &clients);
        soak.site.wait_even(&[1, 2, 3]);
        for _ in 0..3 {
            clients.wait_progress();
            levels.sample(&soak.servers, soak.site.directory.path());
        }
    }
    soak.inflict(Backup, &clients);
    let [saved, used, limit] =
        ["compression_saved_bytes", "used_memory", "maxmemory"].map(|field| soak.info(field));
    assert!(soak.info("disk_values_bytes") > limit);
    assert!(saved > limit / 8 && used > limit * 3 / 4, "{saved} saved, {used} of {limit} used");
    clients.stop().check(&mut soak.servers[0].conn());
    levels.check(length);
}
