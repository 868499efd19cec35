//! The times of the protocol, and its safety rules as switches, so that tests can show what each of them prevents.

use super::SLOTS;

/// Duration of a lease, from when the node sent the heartbeat that it answers, by the node's clock.
pub(crate) const LEASE_MS: u64 = 1500;
/// How much longer than the lease the leader waits, by its own clock, before it considers the lease expired. This
/// allows clocks to differ in rate by 13 %; quartz clocks differ by 0.01 %.
pub(crate) const MARGIN_MS: u64 = 200;
/// Interval between heartbeats of a member.
pub(crate) const HEARTBEAT_MS: u64 = 500;
/// Minimum interval between heartbeats that are sent early.
pub(crate) const HEARTBEAT_GAP_MS: u64 = 5;
/// A member that is silent for this long is considered frozen or cut off.
pub(crate) const SILENT_MS: u64 = 1500;
/// Requests wait this long at most for a new leader, after the last grant of the old one has expired.
pub(crate) const ELECTION_MAX_MS: u64 = 4000;
/// How long requests wait for a takeover. An election may have to precede it.
pub(crate) const TAKEOVER_MAX_MS: u64 = 6000;
/// Interval between ticks of the leader.
pub(crate) const TICK_MS: u64 = 50;
/// The same while the cluster is stable. Waking up is most of what an idle coordinator costs.
pub(crate) const IDLE_TICK_MS: u64 = 200;
/// A member that did nothing for this long, by its own clock, was paused: its process was stopped, or its machine was
/// suspended or is overloaded. It does not hold that time against others.
pub(crate) const STALL_MS: u64 = 500;
/// Time for others to reconnect and to send heartbeats after a start of the leader, or after a pause in which leases
/// ended. Until then no member is considered lost, and no slot moves.
pub(super) const RETURN_MS: u64 = LEASE_MS + MARGIN_MS;
/// Joins and changes of capacity enter the table after this long without another one, ...
pub(crate) const DEBOUNCE_MS: u64 = 1000;
/// ... or this long after the first one.
pub(crate) const DEBOUNCE_MAX_MS: u64 = 2000;
/// If no node would remain, those that ask to leave wait this long for one that has been started, but not heard yet. It
/// is shorter than [`HEARTBEAT_MS`], so the last node may go with its next heartbeat.
pub(super) const LAST_NODE_MS: u64 = 400;
/// Minimum and maximum pause before retrying after a failed write of the table. It doubles with each failure.
pub(super) const RETRY_MIN_MS: u64 = 100;
pub(super) const RETRY_MAX_MS: u64 = 2000;
/// Minimum interval between steps in which slots of live members move. Copied slots also wait this long at most for those
/// of other members, to move in the same step.
pub(crate) const STEP_MS: u64 = 100;
/// Minimum time between assigning slots that had no primary and the next step. Requests for keys of many slots wait until
/// all of these slots have primaries.
pub(super) const REST_MS: u64 = 50;
/// Default number of slots per step: all that are copied. A step takes about as long for many slots as for one, and
/// clients that use these slots wait in each step.
pub(crate) const STEP_SLOTS: u16 = SLOTS as u16;
/// Slots are taken from a primary that makes no progress with copying them for this long. Scripts can keep the next
/// primary from replying for some seconds.
pub(super) const COPY_STALL_MS: u64 = 6000;
/// The port of a node is tried this long after its connection has closed: a dying process closes one after the other.
pub(super) const PROBE_AFTER_MS: u64 = 100;
/// Interval between heartbeats of a node that was told to stop.
pub(super) const ENDING_MS: u64 = 100;
/// Processes that are not members and have been silent for this long are forgotten.
pub(crate) const FORGET_MS: u64 = 60_000;
/// Maximum number of members that a leader knows. Heartbeats of others are ignored.
pub(crate) const PEERS_MAX: usize = 2000;

/// The rules that prevent stale reads and lost keys, see [`super`]. All of them apply, unless a test removes one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    /// A node serves only slots that a table from a lease assigns to it.
    pub(super) table: bool,
    /// A node drops its keys of a slot that has had another primary since it last held it.
    pub(super) drop: bool,
    /// A node stops serving when its lease ends.
    pub(super) lease: bool,
    /// The lease counts from when the heartbeat was sent, not from when the answer arrived.
    pub(super) from_send: bool,
    /// A table is replaced by newer ones only.
    pub(super) floor: bool,
    /// A node confirms that it has given up slots once no request that started before is in flight.
    pub(super) settle: bool,
    /// A slot gets its next primary once the last one has given it up, or its lease has certainly expired.
    pub(super) wait: bool,
    /// A lost node gets no lease while the table that takes its slots is being decided.
    pub(super) withhold: bool,
    /// A restarted node gets a lease once that of its last incarnation has certainly expired.
    pub(super) incarnation: bool,
    /// A restarted leader grants and moves nothing until every lease of its last incarnation has certainly expired.
    pub(super) restart: bool,
    /// A leader stops if a member knows a table that it does not.
    pub(super) refuse: bool,
    /// Nodes copy the keys of slots that they will lose. Not a safety rule: tests can disable copying.
    pub(super) copies: bool,
    /// After a pause, a leader gives members time to send heartbeats, as after a start.
    pub(super) pause: bool,
    /// Only a standby that a table records as in sync takes over.
    pub(super) sync: bool,
    /// A report that a standby has caught up counts only for the stream that it names.
    pub(super) number: bool,
    /// A standby takes over from a restarted primary only once the lease of the last process has certainly expired.
    pub(super) outlast: bool,
    /// A primary that was replaced forgets under which epochs it held its slots.
    pub(super) depose: bool,
    /// In a switchover, the standby takes over once the primary has confirmed that it serves nothing.
    pub(super) halt: bool,
    /// Slots whose handover has failed return to their last primary.
    pub(super) back: bool,
    /// Slots between two primaries wait until a promoted standby has said whether it has their keys.
    pub(super) inherit: bool,
    /// Only the process that the table names gets leases.
    pub(super) tenure: bool,
    /// A final snapshot counts only while the table names its process.
    pub(super) exact: bool,
    /// A process that is admitted anew forgets under which epochs it held its slots.
    pub(super) lineage: bool,
    /// Slots wait while a process or a file may have their keys.
    pub(super) patience: bool,
    /// That time counts only while a node is heard that could take them.
    pub(super) taker: bool,
    /// A log is awaited without limit.
    pub(super) logs: bool,
    /// Of the copies that may lack writes, the one with the highest position is used.
    pub(super) newest: bool,
    /// A copy of an ended tenure or stream waits for the current ones as long as their slots do.
    pub(super) outdated: bool,
    /// Of two logs that count as exact, the one with the higher position is used.
    pub(super) compare: bool,
}

impl Rules {
    /// All rules.
    pub(super) const ALL: Rules = Rules {
        table: true,
        drop: true,
        lease: true,
        from_send: true,
        floor: true,
        settle: true,
        wait: true,
        withhold: true,
        incarnation: true,
        restart: true,
        refuse: true,
        copies: true,
        pause: true,
        sync: true,
        number: true,
        outlast: true,
        depose: true,
        halt: true,
        back: true,
        inherit: true,
        tenure: true,
        exact: true,
        lineage: true,
        patience: true,
        taker: true,
        logs: true,
        newest: true,
        outdated: true,
        compare: true,
    };
}

/// The rules that keep a group of coordinators safe. `membership/simulation.rs` shows what each of them prevents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GroupRule {
    /// A leader grants leases only after a majority has confirmed its leadership.
    Confirm,
    /// A confirmation counts only for heartbeats that arrived before it began.
    Fresh,
    /// What a leader has requested counts only in its own term.
    Term,
    /// A table takes effect once a majority has stored it.
    Majority,
    /// A voter acknowledges entries only once they are on disk.
    Disk,
    /// A new leader takes slots from members only once the leases of the last one have certainly expired.
    Wait,
    /// A coordinator without a log starts one with a new id.
    NewLog,
    /// A restarted voter asks others to confirm that its log is not an older copy.
    Recall,
    /// A request reaches only the log that it is addressed to.
    Addressed,
}

/// Returns whether a rule applies. Only tests remove one.
#[cfg(not(test))]
#[inline]
pub(crate) fn holds(_: GroupRule) -> bool {
    true
}

#[cfg(test)]
thread_local! {
    static TAKEN_OUT: std::cell::Cell<Option<GroupRule>> = const { std::cell::Cell::new(None) };
}

/// Returns whether a rule applies.
#[cfg(test)]
pub(crate) fn holds(rule: GroupRule) -> bool {
    TAKEN_OUT.get() != Some(rule)
}

/// Removes a rule on this thread.
#[cfg(test)]
pub(crate) fn take_out(rule: Option<GroupRule>) {
    TAKEN_OUT.set(rule);
}
