//! Commands whose keys are on several nodes, and depend on each other. Each first learns from the nodes what it needs
//! to know, and decides on its reply. Its writes are then commands on single keys, which cannot fail.

mod documents;
mod elements;
mod job;
mod members;
mod nodes;
mod sort;
mod streams;
mod values;

use crate::command::{Across, Found};
use crate::coordinator::transaction::attempt::{Attempt, Halt, Mode};
use crate::resp::{Args, Error};
use bytes::Bytes;
use nodes::Nodes;

/// Executes a command within a transaction. Returns its reply, which may be an error.
pub(super) async fn execute(
    attempt: &mut Attempt,
    request @ (found, args): (Found, Args<'_>),
    mode: Mode<'_>,
) -> Result<Bytes, Halt> {
    let nodes = &mut Nodes::new(attempt, mode);
    match found.across {
        Across::Read | Across::Store { .. } => return values::compute(nodes, request).await,
        Across::Sort => return sort::sort(nodes, request).await,
        Across::SetDocuments => return documents::set_all(nodes, args).await,
        Across::Rename { .. } | Across::Copy(_) => return values::carry(nodes, request).await,
        Across::ReadStreams(each, _) => return streams::read(nodes, request, each).await,
        Across::SetPairs | Across::PopFirst | Across::MoveElement | Across::Delete => {}
    }
    // The remaining strategies never run the handler on the values, so this run checks the arguments.
    let if_absent = job::without_keys(mode.proto, args);
    let reply = match found.across {
        _ if if_absent.starts_with(b"-") => None,
        Across::SetPairs => Some(elements::set_pairs(nodes, request).await?),
        Across::PopFirst => elements::pop_first(nodes, request).await?,
        Across::MoveElement => elements::transfer(nodes, request).await?,
        // Deletions do not depend on each other, so the planner has split them.
        _ => return Err(Halt::Fail(Error::CROSS_SLOT)),
    };
    Ok(reply.unwrap_or(if_absent))
}
