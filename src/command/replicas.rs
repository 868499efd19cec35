//! ROLE, WAIT and WAITAOF. A client waits in `server/replicas.rs`. The handler is for transactions and scripts, which
//! cannot wait, and whose writes no standby has yet.

use super::Context;
use super::options::{int, timeout_ms};
use crate::cluster::now_ms;
use crate::config::APPENDONLY;
use crate::inspect::replication::{Pairing, is_standby};
use crate::resp::{Args, Error, Reply};
use crate::state::Server;
use std::time::Duration;

/// A request of WAIT or WAITAOF.
pub(crate) struct ReplicaWait {
    pub(crate) replicas: i64,
    pub(crate) timeout: Option<Duration>,
    /// It is WAITAOF.
    pub(crate) is_for_disks: bool,
    /// It has a log to wait for.
    pub(crate) has_log: bool,
    /// It does not end before that is synced.
    pub(crate) needs_log: bool,
}

impl ReplicaWait {
    /// Parses `WAIT numreplicas timeout` or `WAITAOF numlocal numreplicas timeout`.
    pub(crate) fn parse(server: &Server, args: Args<'_>) -> Result<Self, Error> {
        let (now, is_for_disks) = (server.now_us() / 1000, args.len() > 3);
        if is_standby(server) {
            let name = if is_for_disks { "WAITAOF" } else { "WAIT" };
            return Err(Error::from(format!("ERR {name} cannot be used with replica instances.")));
        }
        let timeout =
            |arg| timeout_ms(arg, now).map(|ms| (ms > 0).then(|| Duration::from_millis(ms)));
        if !is_for_disks {
            let replicas = int(args.at(1))?;
            let (timeout, has_log, needs_log) = (timeout(args.at(2))?, false, false);
            return Ok(ReplicaWait { replicas, timeout, is_for_disks, has_log, needs_log });
        }
        let local = int(args.at(1))?;
        if !(0..=1).contains(&local) {
            return Err(Error::new("ERR value is out of range, value must between 0 and 1"));
        }
        let replicas = int(args.at(2))?;
        if replicas < 0 {
            return Err(Error::new("ERR value is out of range, must be positive"));
        }
        let timeout = timeout(args.at(3))?;
        let (has_log, needs_log) = (server.config.number_of(APPENDONLY) != 0, local == 1);
        if needs_log && !has_log {
            let text =
                "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";
            return Err(Error::new(text));
        }
        Ok(ReplicaWait { replicas, timeout, is_for_disks, has_log, needs_log })
    }

    /// `copies` counts the standbys for WAIT, and the logs for WAITAOF.
    pub(crate) fn answer(&self, copies: i64, reply: &mut Reply<'_>) {
        if self.is_for_disks {
            reply.array(2);
            reply.int(copies);
        }
        reply.int(if self.is_for_disks { 0 } else { copies });
    }
}

pub(super) fn wait(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let request = ReplicaWait::parse(cx.server, args)?;
    // The writes of a transaction or script reach the log only at its end.
    let is_alone = !cx.session.in_exec && !cx.server.scripts.running.is_on();
    request.answer((request.has_log && is_alone && cx.server.log.is_synced()).into(), reply);
    Ok(())
}

/// `LARDER PROTECTED epoch`: counts the slots that this node serves with a standby in sync. Those that it got after that
/// table are left out, since their former owner may have counted them.
pub(super) fn protected(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let epoch = u64::try_from(int(args.at(2))?).map_err(|_| Error::NOT_INTEGER)?;
    let cluster = cx.server.member().filter(|_| cx.server.replication.is_protected());
    let slots = cluster.and_then(|cluster| {
        let (fence, view) = (cluster.fences.as_ref()?.current(), cluster.view());
        let number = view.table.number(cluster.id)?;
        let known = view.table.owned_by(number).filter(|(_, slot)| slot.since <= epoch);
        let served = known.filter(|(run, _)| fence.slots().has(run.start));
        let count: usize = served.map(|(run, _)| run.len()).sum();
        fence.holds(now_ms()).then_some(count)
    });
    reply.int(slots.unwrap_or(0) as i64);
    Ok(())
}

pub(super) fn role(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let own = Pairing::of(cx.server);
    let (host, port) = own.host_and_port();
    if own.is_standby {
        let (state, offset) = match own.is_in_sync {
            true => ("connected", own.stream.offset as i64),
            false if own.is_filling() => ("sync", -1),
            false => ("connect", -1),
        };
        reply.array(5);
        reply.bulk(b"slave");
        reply.bulk(host.as_bytes());
        reply.int(port.into());
        reply.bulk(state.as_bytes());
        reply.int(offset);
        return Ok(());
    }
    reply.array(3);
    reply.bulk(b"master");
    reply.int(own.stream.offset as i64);
    reply.array(own.is_in_sync.into());
    if own.is_in_sync {
        reply.array(3);
        reply.bulk(host.as_bytes());
        reply.bulk(port.to_string().as_bytes());
        reply.bulk(own.stream.acknowledged.to_string().as_bytes());
    }
    Ok(())
}
