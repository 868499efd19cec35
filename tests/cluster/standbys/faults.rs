//! Faults that must cost no write. Each begins when all standbys are in sync, and spares one process of every pair.

use super::machines::Machines;
use crate::cluster::harness::{overview, shares};
use crate::cluster::history::{Time, now};
use crate::cluster::losses::Losses;
use crate::cluster::partition::HOSTS;
use crate::util::{larder, wait_for};
use std::thread::sleep;
use std::time::Duration;

/// What an owner logs about its stream.
const IN_SYNC: &str = "the standby is in sync";
const OUT_OF_SYNC: [&str; 2] = ["the standby is dropped", "the stream to the standby has ended"];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Harm {
    Kill,
    /// It is killed, and restarted at once.
    Restart,
    Freeze,
    /// SIGTERM, and a restart.
    Stop,
    /// `larder cluster failover`.
    Switch,
    /// It is killed during that.
    KillInSwitch,
    /// The packets from an owner to its standby are lost, or those in the other direction.
    CutStream,
    /// The packets of a machine are lost: all, those from it, or those to it.
    Isolate,
    Mute,
    Deafen,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Victim {
    Owner,
    Standby,
    /// An owner, while another pair joins or leaves.
    Mover,
    /// All members on the machine of an owner.
    Machine,
    /// The same, and its coordinator leads.
    Leader,
}

pub type Fault = (Harm, Victim);

pub fn all() -> Vec<Fault> {
    use Harm::{
        CutStream, Deafen, Freeze, Isolate, Kill, KillInSwitch, Mute, Restart, Stop, Switch,
    };
    let kinds: [(Victim, &[Harm]); 5] = [
        (Victim::Owner, &[Kill, Restart, Freeze, Stop, Switch, KillInSwitch, CutStream]),
        (Victim::Standby, &[Kill, Restart, Freeze, CutStream]),
        (Victim::Mover, &[Kill, Restart, Freeze, Switch]),
        (Victim::Machine, &[Kill, Isolate, Mute, Deafen]),
        (Victim::Leader, &[Kill, Restart, Freeze, Isolate, Deafen]),
    ];
    kinds.into_iter().flat_map(|(to, harms)| harms.iter().map(move |&harm| (harm, to))).collect()
}

/// Causes a fault for some time, or else until the owner is replaced, and waits until the cluster has recovered.
///
/// A busy machine adds faults of its own. Returns such a one, if it may have cost keys.
pub fn inflict(
    machines: &mut Machines,
    (harm, victim): Fault,
    length: Option<Duration>,
    random: &mut fastrand::Rng,
) -> Option<String> {
    let (mut pairs, leader) = machines.wait_protected();
    let checked = now();
    random.shuffle(&mut pairs);
    if victim == Victim::Leader {
        pairs.sort_by_key(|pair| machines.all[pair.0].machine != leader);
    }
    let addresses: Vec<String> = machines.all.iter().map(|one| one.server.addr.clone()).collect();
    let (owner, standby) = pairs[0];
    let machine = machines.all[owner].machine;
    if victim == Victim::Leader && machine != leader {
        order(&["voters", "promote", &addresses[machine], &addresses[leader]]);
    }
    let victims = match victim {
        Victim::Owner | Victim::Mover => vec![owner],
        Victim::Standby => vec![standby],
        Victim::Machine | Victim::Leader => machines.on(machine),
    };
    let leavers = if victim == Victim::Mover { begin_move(machines, &pairs) } else { Vec::new() };
    sleep(Duration::from_millis(random.u64(..50)));

    println!("{} {harm:?} {victim:?} for {length:?}, pair of {}", now() / 1000, addresses[owner]);
    cause(machines, harm, &victims, pairs[0], random);
    let caused = now();
    match length {
        _ if matches!(harm, Harm::Restart | Harm::Stop | Harm::Switch) => {}
        Some(length) => sleep(length),
        None if victim == Victim::Standby || harm == Harm::CutStream => {
            sleep(Duration::from_secs(3))
        }
        None => {
            let mut conn = machines.conn((machine + 1) % 3);
            wait_for("the owner is replaced", || {
                !overview(&mut conn)["nodes"].to_string().contains(&addresses[owner])
            });
            // Clients overwrite what the former owner still has.
            sleep(Duration::from_millis(500));
        }
    }
    machines.heal();
    for &at in &victims {
        match harm {
            Harm::Freeze => machines.all[at].server.thaw(),
            Harm::Kill | Harm::Restart | Harm::Stop | Harm::KillInSwitch => {
                machines.restart(at, at < HOSTS.len() || random.bool());
            }
            _ => {}
        }
    }
    leavers.into_iter().for_each(|at| machines.remove(at));
    machines.wait_protected();

    let logs = machines.logs();
    let owners = pairs.iter().filter(|pair| victims.contains(&pair.0));
    let owners: Vec<&str> = owners.map(|pair| addresses[pair.0].as_str()).collect();
    // An owner that only pauses keeps its keys, unless the fault has lasted for `cluster-node-timeout`.
    let is_fatal = match harm {
        Harm::Kill | Harm::Restart | Harm::KillInSwitch => true,
        Harm::Stop | Harm::Switch | Harm::CutStream => false,
        Harm::Freeze | Harm::Isolate | Harm::Mute | Harm::Deafen => length.is_none(),
    };
    let exposed = owners.iter().find(|it| is_fatal && !was_in_sync(&logs, it, checked, caused));
    exposed.map(|owner| format!("{owner} had just dropped its standby"))
}

/// Returns whether an owner has had a standby in sync from one time to another.
fn was_in_sync(logs: &Losses, owner: &str, from: Time, to: Time) -> bool {
    let last = |words: &str, until: Time| {
        logs.lines(words).filter(|line| line.1 == owner && line.0 <= until).map(|line| line.0).max()
    };
    OUT_OF_SYNC.iter().all(|words| last(words, to) < last(IN_SYNC, from))
}

/// Runs `larder cluster args...`. It may fail, for a standby may be dropped at any time.
fn order(args: &[&str]) {
    let output = larder(&[&["cluster"], args].concat()).output().unwrap();
    print!("{}", String::from_utf8_lossy(&output.stderr));
}

/// Lets a fourth pair join or leave, and waits until slots move. Returns those that leave, the last one first.
fn begin_move(machines: &mut Machines, pairs: &[(usize, usize)]) -> Vec<usize> {
    let mut conn = machines.conn(0);
    let mut owned = || shares(&overview(&mut conn)).into_iter().filter(|share| share.1 > 0);
    let before: Vec<(String, u64)> = owned().collect();
    let leavers = if let Some(&(owner, standby)) = pairs.get(3) {
        machines.all[standby].server.terminate();
        machines.all[owner].server.signal("TERM");
        vec![owner.max(standby), owner.min(standby)]
    } else {
        machines.add(&["--standby"]);
        machines.add(&[]);
        Vec::new()
    };
    wait_for("slots move", || owned().any(|share| !before.contains(&share)));
    leavers
}

fn cause(
    machines: &mut Machines,
    harm: Harm,
    victims: &[usize],
    (owner, standby): (usize, usize),
    random: &mut fastrand::Rng,
) {
    let (machine, addr) =
        (machines.all[victims[0]].machine, machines.all[owner].server.addr.clone());
    match harm {
        Harm::Kill | Harm::Restart => victims.iter().for_each(|&at| machines.all[at].server.kill()),
        Harm::Freeze => victims.iter().for_each(|&at| machines.all[at].server.freeze()),
        Harm::Stop => machines.all[owner].server.signal("TERM"),
        Harm::Switch => order(&["failover", &addr, &machines.all[0].server.addr]),
        Harm::KillInSwitch => {
            machines.all[owner].server.signal("TERM");
            sleep(Duration::from_millis(random.u64(..30)));
            machines.all[owner].server.kill();
        }
        Harm::CutStream => {
            let (to, end) = if victims[0] == owner { (standby, "dport") } else { (owner, "sport") };
            let (to, port) = (HOSTS[machines.all[to].machine], machines.all[standby].server.port);
            machines.drop_packets(machine, format!("to {to} ipproto tcp {end} {port}"));
        }
        Harm::Isolate | Harm::Mute | Harm::Deafen => {
            if harm != Harm::Deafen {
                machines.drop_packets(machine, "to 10.77.0.0/24".to_owned());
            }
            for other in (0..3).filter(|&other| other != machine && harm != Harm::Mute) {
                machines.drop_packets(other, format!("to {}", HOSTS[machine]));
            }
        }
    }
}
