//! `LARDER STOP`: stops the whole cluster for a warm restart.

use super::NO_MEMBER;
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};

/// `LARDER STOP [FORCE | STATUS]`. The reply does not wait: STATUS has the progress as JSON, or `null`.
pub(crate) fn stop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let cluster = cx.server.cluster_handle().ok_or(NO_MEMBER)?;
    if cx.server.member().is_some() {
        return Err(Error::new("ERR a node does not know the others: ask a coordinator"));
    }
    let is_forced = match args.len() {
        2 => false,
        3 if args.is(2, "FORCE") => true,
        3 if args.is(2, "STATUS") => {
            reply.bulk(&serde_json::to_vec(&cluster.stop.report()).unwrap_or_default());
            return Ok(());
        }
        _ => return Err(Error::SYNTAX),
    };
    tracing::info!(client = cx.session.client.addr, "LARDER STOP: stopping the cluster");
    cluster.stop.order(is_forced, false);
    reply.ok();
    Ok(())
}
