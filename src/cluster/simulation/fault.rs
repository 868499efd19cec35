//! The faults that can happen, and a random choice of them.

use super::world::{Event, World};

/// After a coordinator has been frozen for this long, all others close their connections to it.
const HANG_UP_US: u64 = 3_000_000;
/// They reconnect within this time after it thaws.
const RECONNECT_US: u64 = 1_500_000;
/// The number of kinds of faults to choose from.
pub(super) const KINDS: u8 = 27;

/// A fault, or an operator's request. Times are in microseconds.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// SIGSTOP and SIGCONT.
    Freeze { host: usize, us: u64 },
    /// A consequence of a long freeze of a coordinator: another host closes its connection, and messages in both
    /// directions are lost until there is a new one.
    HangUp { process: usize, other: usize, us: u64 },
    /// Freezes the node right before or after it executes its next request.
    Trap { host: usize, before: bool, us: u64 },
    /// Messages from one host to another are held up or lost.
    Cut { from: usize, to: usize, us: u64 },
    /// kill -9.
    Kill { host: usize },
    /// Starts a process, if the host has none.
    Start { host: usize },
    /// Starts another process while the old one is frozen. The old one thaws later.
    Twin { host: usize, us: u64 },
    /// Closes the connections of a host.
    Close { host: usize },
    /// Restarts the leader with an older copy of its file, while a reachable member knows a newer table.
    RollBack,
    /// Changes the memory that a node offers.
    Resize { host: usize, capacity: u64 },
    /// A node asks to leave, and does so when it may. Then it is started again.
    Leave { host: usize },
    /// A primary asks to swap roles with its standby.
    SwitchOver { host: usize },
    /// After so many steps of moves and takeovers, the node that takes the next one fails for this long.
    Ambush { steps: u8, us: u64 },
    /// SIGTERM to a node with a directory for snapshots. If it `stays`, it is a stop of the cluster that is called off.
    Stop { host: usize, stays: bool },
    /// Notes where the log of a node ends.
    MarkLog { host: usize },
    /// The log loses all that was synced since.
    CutLog { host: usize },
    /// Starts another process while the old one is frozen, and ends it before that thaws.
    Usurp { host: usize, us: u64 },
    /// The end of that.
    Reinstate { process: usize },
    /// Checks whether a node may leave.
    Exit { process: usize, deadline: u64 },
    /// Ends a process that was replaced by another one.
    End { process: usize },
    /// Ends all faults.
    Quiet,
    /// Delays half of the messages between members.
    Slow { us: u64, late: u64 },
    /// Sets the maximum duration of a write.
    Disk { us: u64 },
}

impl World {
    /// Plans several random faults.
    pub(super) fn plan_faults(&mut self) {
        let quiet = self.config.duration_us - self.config.quiet_us;
        self.at(quiet, Event::Fault(Fault::Quiet));
        let count = self.rng.u64(2..8);
        // Each history prefers one kind of fault.
        let favourite = self.rng.u8(0..KINDS);
        let end = quiet - 500_000;
        for _ in 0..count {
            let time = self.rng.u64(1_600_000..end);
            let choice = if self.rng.bool() { favourite } else { self.rng.u8(0..KINDS) };
            self.plan_fault(time, choice);
        }
        if self.rng.u8(0..6) == 0 {
            let time = self.rng.u64(end * 4 / 10..end * 6 / 10);
            self.at(time, Event::Fault(Fault::RollBack));
        }
    }

    pub(super) fn plan_fault(&mut self, time: u64, choice: u8) {
        let hosts = self.current.len();
        let node = self.rng.usize(2..hosts);
        let us = self.rng.u64(100_000..4_500_000);
        self.plan_companions(time, us);
        let fault = match choice {
            0..4 => Fault::Freeze { host: node, us },
            4 | 5 => Fault::Trap { host: node, before: self.rng.bool(), us },
            6 => Fault::Freeze { host: self.rng.usize(0..2), us },
            7..10 => {
                // A node and the leader do not hear each other, in one direction or both, but others hear both.
                for (from, to) in [(node, 0), (0, node)] {
                    if self.rng.u8(0..3) > 0 {
                        self.at(time, Event::Fault(Fault::Cut { from, to, us }));
                    }
                }
                return;
            }
            10 | 11 => {
                Fault::Cut { from: self.rng.usize(0..hosts), to: self.rng.usize(0..hosts), us }
            }
            12 => {
                // A partition of all hosts. The leader is on one side.
                let side: Vec<bool> = (0..hosts).map(|_| self.rng.bool()).collect();
                for from in 0..hosts {
                    for to in (0..hosts).filter(|&to| side[from] != side[to]) {
                        self.at(time, Event::Fault(Fault::Cut { from, to, us }));
                    }
                }
                return;
            }
            13 | 14 => {
                self.at(time + us / 3, Event::Fault(Fault::Start { host: node }));
                Fault::Kill { host: node }
            }
            15 => Fault::Twin { host: node, us: us / 4 },
            16 | 17 => {
                let host = usize::from(self.rng.u8(0..4) == 0);
                self.at(time + us / 8, Event::Fault(Fault::Start { host }));
                Fault::Kill { host }
            }
            18..21 => {
                // Slots move back and forth.
                self.at(
                    time + 2 * us / 3,
                    Event::Fault(Fault::Resize { host: node, capacity: 1 << 30 }),
                );
                Fault::Resize { host: node, capacity: 1 << self.rng.u32(26..34) }
            }
            21 => Fault::Leave { host: node },
            22 => {
                // A node is frozen until others have its slots, and a coordinator does not learn that.
                let us = 2_200_000 + us / 2;
                for (from, to) in [(1, 0), (0, 1)] {
                    self.at(time, Event::Fault(Fault::Cut { from, to, us }));
                }
                Fault::Freeze { host: node, us }
            }
            23 | 24 => {
                // The leader is frozen, usually until others close their connections to it.
                let us = self.rng.u64(500_000..6_000_000);
                let time = 1_600_000 + (time - 1_600_000) / 3;
                self.at(time, Event::Fault(Fault::Freeze { host: 0, us }));
                return;
            }
            25 => {
                // All hosts freeze together, like processes of a sleeping machine.
                for host in 0..hosts {
                    let after = self.rng.u64(0..20_000);
                    self.at(time, Event::Fault(Fault::Freeze { host, us: us + after }));
                }
                return;
            }
            _ if self.rng.u8(0..3) == 0 => Fault::Close { host: node },
            _ => {
                // The leader ends right after it has moved a frozen node's slots. When it restarts, all members that
                // may know of the move are cut off.
                let us = 1_700_000 + self.rng.u64(0..900_000);
                self.at(time + us, Event::Fault(Fault::Kill { host: 0 }));
                self.at(time + us + 100_000, Event::Fault(Fault::Start { host: 0 }));
                for other in (1..hosts).filter(|&other| other != node) {
                    for (from, to) in [(other, 0), (0, other)] {
                        self.at(time + us, Event::Fault(Fault::Cut { from, to, us: 4_000_000 }));
                    }
                }
                Fault::Freeze { host: node, us: us + 200_000 }
            }
        };
        self.at(time, Event::Fault(fault));
    }

    /// Makes other faults worse, by a coordinator without news, by delayed messages before and during the fault, or by
    /// a slow disk.
    fn plan_companions(&mut self, time: u64, us: u64) {
        if self.rng.u8(0..3) == 0 {
            self.at(time, Event::Fault(Fault::Cut { from: 1, to: 0, us }));
            self.at(time, Event::Fault(Fault::Cut { from: 0, to: 1, us }));
        }
        if self.rng.u8(0..3) == 0 {
            let late = self.rng.u64(1000..1_500_000);
            self.at(time - 500_000, Event::Fault(Fault::Slow { us: us + 500_000, late }));
        }
        if self.rng.u8(0..4) == 0 {
            self.at(time, Event::Fault(Fault::Disk { us: 900_000 }));
            self.at(time + us, Event::Fault(Fault::Disk { us: self.config.disk_us }));
        }
    }

    pub(super) fn fault(&mut self, fault: Fault) {
        self.trace(|| format!("{fault:?}"));
        match fault {
            Fault::Freeze { host, us } => {
                if let Some(process) = self.current[host] {
                    self.freeze(process, us);
                    if self.processes[process].coordinator.is_some() {
                        self.hang_up(host, process, us);
                    }
                }
            }
            Fault::HangUp { process, other, us } => {
                let host = self.processes[process].host;
                if self.current[host] == Some(process) {
                    self.cut((host, other), us);
                    self.cut((other, host), us);
                }
            }
            Fault::Trap { host, before, us } => {
                if let Some(node) =
                    self.current[host].and_then(|at| self.processes[at].node.as_mut())
                {
                    node.trap = Some((before, us));
                }
            }
            Fault::Cut { from, to, us } => {
                self.cut((from, to), us);
                if from.min(to) == 0 {
                    self.trouble(from.max(to), us);
                }
            }
            Fault::Kill { host } => self.kill(host),
            Fault::Start { host } => {
                if self.current[host].is_none() {
                    self.start(host);
                }
            }
            Fault::Twin { host, us } => {
                if let Some(old) = self.current[host] {
                    self.freeze(old, us);
                    self.start(host);
                    self.trouble(host, us + 1_500_000);
                    self.after(us + 1_500_000, Event::Fault(Fault::End { process: old }));
                    // One of the coordinators continues with the old process.
                    let process = self.rng.usize(0..2);
                    if let Some(process) = self.current[process] {
                        self.after(1000, Event::Closed { process, host });
                    }
                }
            }
            Fault::Close { host } => {
                self.trouble(host, 0);
                self.close_connections(host);
            }
            Fault::RollBack => {
                self.trouble_all(0);
                self.roll_back();
            }
            Fault::Resize { host, capacity } => {
                if let Some(process) = self.current[host] {
                    self.with_lease(process, |lease, now_ms| lease.resize(now_ms, capacity));
                }
            }
            Fault::Leave { host } => {
                if let Some(process) = self.current[host] {
                    self.is_leaving[host] = true;
                    self.with_lease(process, |lease, now_ms| lease.leave(now_ms));
                    self.after(
                        50_000,
                        Event::Fault(Fault::Exit { process, deadline: self.now + 4_000_000 }),
                    );
                }
            }
            Fault::SwitchOver { host } => {
                if let Some(process) = self.current[host] {
                    self.with_lease(process, |lease, now_ms| lease.switch_over(now_ms));
                }
            }
            Fault::Stop { host, stays } => self.stop(host, stays),
            Fault::MarkLog { host } => self.disks[host].earlier = self.disks[host].last.clone(),
            Fault::CutLog { host } => self.disks[host].last = self.disks[host].earlier.take(),
            Fault::Usurp { host, us } => {
                if let Some(process) = self.current[host] {
                    self.freeze(process, us);
                    self.start(host);
                    self.close_connections(host);
                    self.usurped = Some(process);
                    self.after(us - 1000, Event::Fault(Fault::Reinstate { process }));
                }
            }
            Fault::Reinstate { process } => self.reinstate(process),
            Fault::Ambush { steps, us } => self.ambush = Some((steps, us)),
            Fault::End { process } => {
                let is_replaced = self.current[self.processes[process].host] != Some(process);
                if is_replaced && self.processes[process].is_alive {
                    self.end(process);
                }
            }
            Fault::Quiet => {
                (self.config.faults, self.config.stalls, self.disk_max_us) =
                    (false, false, self.config.disk_us);
                self.cuts.clear();
                self.ambush = None;
                let nodes = self.processes.iter_mut().filter_map(|process| process.node.as_mut());
                nodes.for_each(|node| node.trap = None);
            }
            Fault::Exit { process, deadline } => self.exit(process, deadline),
            Fault::Slow { us, late } => {
                self.slow = (self.now + us, late);
                self.trouble_all(us + late);
            }
            Fault::Disk { us } => self.disk_max_us = us,
        }
    }

    /// Counts a step of a node towards [`Fault::Ambush`].
    pub(super) fn pass_ambush(&mut self, process: usize) {
        let Some((steps, us)) = self.ambush.take() else { return };
        let host = self.processes[process].host;
        if steps > 0 {
            self.ambush = Some((steps - 1, us));
        } else if self.rng.bool() {
            self.freeze(process, us);
        } else {
            self.after(0, Event::Fault(Fault::Kill { host }));
            self.after(us, Event::Fault(Fault::Start { host }));
        }
    }

    fn reinstate(&mut self, process: usize) {
        let host = self.processes[process].host;
        self.usurped = None;
        if self.current[host] != Some(process) {
            self.kill(host);
            self.current[host] = self.current[host].or(Some(process));
        }
    }

    /// Brings a usurped process back at the worst moment: when keys are about to be handed to its host.
    pub(super) fn reinstate_early(&mut self, host: usize) {
        if let Some(process) = self.usurped.filter(|&it| self.processes[it].host == host) {
            self.processes[process].frozen_until = self.now;
            self.reinstate(process);
        }
    }

    fn cut(&mut self, between: (usize, usize), us: u64) {
        let until = self.now + us;
        self.cuts.entry(between).and_modify(|old| *old = until.max(*old)).or_insert(until);
    }

    /// Closes the connections to a frozen coordinator. It notices that when it thaws.
    fn hang_up(&mut self, frozen: usize, process: usize, us: u64) {
        if us <= HANG_UP_US || self.trusted == Some(process) {
            return;
        }
        for other in (0..self.current.len()).filter(|&other| other != frozen) {
            let away = us - HANG_UP_US + self.rng.u64(0..RECONNECT_US);
            let hang_up = Fault::HangUp { process, other, us: away };
            self.after(HANG_UP_US, Event::Fault(hang_up));
            if other >= 2 {
                let noticed = self.rng.u64(HANG_UP_US..us + 50_000);
                self.after(noticed, Event::Closed { process, host: other });
            }
        }
    }

    fn exit(&mut self, process: usize, deadline: u64) {
        let host = self.processes[process].host;
        if self.current[host] != Some(process) {
            return;
        }
        if self.processes[process].node.as_ref().is_some_and(|node| node.has_left)
            || self.now > deadline
        {
            self.kill(host);
            self.after(self.config.restart_us, Event::Fault(Fault::Start { host }));
        } else {
            self.after(50_000, Event::Fault(Fault::Exit { process, deadline }));
        }
    }

    /// Restores an old epoch file. That can be detected only if a member with a newer table is heard before the
    /// leader grants leases again.
    fn roll_back(&mut self) {
        let knows = |&at: &usize| {
            let process = &self.processes[at];
            let epoch = match (&process.node, &process.coordinator) {
                (Some(node), _) => node.lease.table().epoch,
                (_, Some(coordinator)) => coordinator.follower.table().epoch,
                _ => 0,
            };
            process.frozen_until <= self.now && epoch == self.newest
        };
        let witness = self.current[1..].iter().flatten().find(|at| knows(at));
        let Some(&witness) = witness else { return };
        self.trusted = Some(witness);
        self.kill(0);
        let kept = self.rng.usize(1..=self.files.len());
        self.files.truncate(kept);
        self.after(self.config.restart_us, Event::Fault(Fault::Start { host: 0 }));
    }
}
