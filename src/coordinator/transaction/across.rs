//! Commands whose keys are on several nodes, and depend on each other. Each first learns from the nodes what it needs
//! to know, and decides on its reply. Its writes are then commands on single keys, which cannot fail.

mod documents;
mod elements;
mod job;
mod nodes;
mod sort;
mod streams;
mod values;

use crate::command::{Apart, Found, Group, Lock, flag};
use crate::coordinator::transaction::txn::{Halt, Mode, Txn};
use crate::resp::Args;
use bytes::Bytes;
use nodes::Nodes;

/// Executes a command within a transaction. Returns its reply, which may be an error.
pub(super) async fn execute(
    txn: &mut Txn,
    request @ (found, args): (Found, Args<'_>),
    mode: Mode<'_>,
) -> Result<Bytes, Halt> {
    let (row, nodes) = (found.row, &mut Nodes::new(txn, mode));
    let takes = row.touches.first().is_some_and(|touch| touch.flags.contains(&"delete"));
    match row.apart {
        Some(Apart::Each(each, _)) => streams::read(nodes, request, each).await,
        Some(Apart::Refuse { absent, .. }) => values::carry(nodes, request, takes, absent).await,
        None if row.name == "json.mset" => documents::set_all(nodes, args).await,
        None if row.lock == Lock::All => sort::sort(nodes, request).await,
        None if takes || (row.group == Group::String && row.has(flag::WRITE)) => {
            let if_absent = job::without_keys(mode.proto, args);
            let reply = match row.touches.len() {
                _ if if_absent.starts_with(b"-") => None,
                _ if !takes => Some(elements::set_pairs(nodes, request).await?),
                1 => elements::pop_first(nodes, request).await?,
                _ => elements::transfer(nodes, request).await?,
            };
            Ok(reply.unwrap_or(if_absent))
        }
        None => values::compute(nodes, request).await,
    }
}
