//! WAIT and WAITAOF. There are no replicas, so a client that asks for any waits until its timeout, as with a redis-server
//! that has none (`server/replicas.rs`). The handlers do not block, as transactions and scripts require.

use super::Context;
use super::options::{int, timeout_ms};
use crate::resp::{Args, Error, Reply};
use std::time::Duration;

/// A request of either command.
pub(crate) struct ReplicaWait {
    /// Whether it asks for at least one replica.
    pub(crate) blocks: bool,
    pub(crate) timeout: Option<Duration>,
    /// Its reply, which is the same in both protocols.
    pub(crate) reply: &'static [u8],
}

impl ReplicaWait {
    /// Parses `WAIT numreplicas timeout` or `WAITAOF numlocal numreplicas timeout`. `now` is in milliseconds since 1970.
    pub(crate) fn parse(args: Args<'_>, now: u64) -> Result<Self, Error> {
        let timeout =
            |arg| timeout_ms(arg, now).map(|ms| (ms > 0).then(|| Duration::from_millis(ms)));
        if args.len() == 3 {
            let blocks = int(args.at(1))? > 0;
            return Ok(ReplicaWait { blocks, timeout: timeout(args.at(2))?, reply: b":0\r\n" });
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
        if local == 1 {
            let text =
                "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";
            return Err(Error::new(text));
        }
        Ok(ReplicaWait { blocks: replicas > 0, timeout, reply: b"*2\r\n:0\r\n:0\r\n" })
    }
}

pub(super) fn wait(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.out.extend(ReplicaWait::parse(args, cx.server.now_us() / 1000)?.reply);
    Ok(())
}
