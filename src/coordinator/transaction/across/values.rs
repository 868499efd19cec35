//! Commands that compute a result from values, or move a value. A large value stays at its node if the command may need only
//! a part of it.

use super::nodes::{BATCH, Fetched, Nodes, unexpected};
use super::{job, members};
use crate::command::{Across, Action, Found, Group, copy_options};
use crate::config::Setting;
use crate::coordinator::transaction::attempt::Halt;
use crate::feature::Feature;
use crate::resp::Args;
use crate::resp::raw::{elements, encode_error};
use bytes::Bytes;
use std::collections::BTreeSet;

/// A value that takes more memory is large. To fetch a smaller one costs less than further round trips.
const SMALL_BYTES_MAX: u64 = 16 << 10;

/// Executes any command that reads some keys, and writes at most one.
pub(super) async fn compute(
    nodes: &mut Nodes<'_>,
    request @ (found, args): (Found, Args<'_>),
) -> Result<Bytes, Halt> {
    let keys = found.row.keys;
    let read =
        keys.ranges.iter().zip(found.row.touches).filter(|(_, touch)| !touch.flags.contains(&"OW"));
    let positions = Vec::from_iter(read.flat_map(|(&range, _)| keys.positions_in(range, args)));
    let read = BTreeSet::from_iter(positions.iter().map(|&at| args.at(at)));
    let wanted = Vec::from_iter(read.iter().map(|&key| (key, "VALUE", None)));
    // ZRANGESTORE, GEOSEARCHSTORE and the like.
    let selects = read.len() == 1 && matches!(found.row.group, Group::SortedSet | Group::Geo);
    let may_need_part = selects
        || matches!(found.action, Action::Intersect | Action::CountCommon | Action::Subtract);
    let parcels = if may_need_part
        && nodes.attempt.router.server().metadata.supports(Feature::Computing)
    {
        let mut fetched = Vec::with_capacity(wanted.len());
        for batch in wanted.chunks(BATCH) {
            let some = nodes.fetch(batch, SMALL_BYTES_MAX).await?;
            nodes.count(
                some.iter().flatten().flat_map(|it| &it.content).map(|it| it.len() as u64).sum(),
            )?;
            fetched.extend(some);
        }
        if fetched.iter().flatten().any(|it| it.content.is_none()) {
            return match selects {
                true => select(nodes, request, wanted[0].0).await,
                false => {
                    let fetched = read.into_iter().zip(fetched).collect();
                    members::combine(nodes, request, &positions, fetched).await
                }
            };
        }
        fetched.into_iter().map(|it| it?.content).collect()
    } else {
        nodes.gather(&wanted).await?
    };
    let values = read.into_iter().zip(parcels).filter_map(|(key, it)| Some(job::put(key, &it?)));
    job::execute(nodes, request, values.collect()).await
}

/// Executes a command at the node of its only source, and sends on only the result.
async fn select(
    nodes: &mut Nodes<'_>,
    request @ (_, args): (Found, Args<'_>),
    source: &[u8],
) -> Result<Bytes, Halt> {
    nodes.compute(source, &Vec::from_iter(args.from(0))).await?;
    let both = nodes.attempt.replies().await?.pop().unwrap_or_default();
    if both.starts_with(b"-") {
        return Ok(both);
    }
    let parts = elements(&both).and_then(|all| <[_; 2]>::try_from(all).ok());
    let [reply, result] = parts.ok_or_else(|| unexpected(&both))?.map(|it| both.slice(it));
    nodes.count(result.len() as u64)?;
    job::store(nodes, request, Bytes::copy_from_slice(&reply), Fetched::parse(&result)?).await
}

/// RENAME, RENAMENX and COPY, whose value is passed on without being decoded.
pub(super) async fn carry(
    nodes: &mut Nodes<'_>,
    (found, args): (Found, Args<'_>),
) -> Result<Bytes, Halt> {
    let (source, target, source_db) = (args.at(1), args.at(2), nodes.db);
    let renames = matches!(found.across, Across::Rename { .. });
    let is_rename = matches!(found.across, Across::Rename { replaces: true });
    let (target_db, replaces) = match copy_options(args, nodes.setting(Setting::Databases)) {
        Ok((db, replaces)) => (db.unwrap_or(source_db), replaces || is_rename),
        Err(error) => return Ok(encode_error(&error)),
    };
    nodes.db = target_db;
    let is_taken = nodes.fetch_one((target, "TYPE", None), 0).await?.is_some();
    nodes.db = source_db;
    let is_refused = is_taken && !replaces;
    let bytes_max = if is_refused { 0 } else { nodes.setting(Setting::ProtoMaxBulkLen) };
    let (what, event) = if renames { ("KEY", "g:rename_to") } else { ("VALUE", "g:copy_to") };
    let value = match nodes.fetch_one((source, what, None), bytes_max).await? {
        None => return Ok(Bytes::from_static(found.across.reply_without_source())),
        Some(_) if is_refused => return Ok(Bytes::from(":0\r\n")),
        Some(value) => value,
    };
    if renames {
        nodes.write(&[b"UNLINK", source], "g:rename_from").await?;
    }
    nodes.db = target_db;
    // The store itself reports a key that did not exist.
    let new = if is_taken { "n:new " } else { "" };
    nodes.put(target, value, &[new, event].concat()).await?;
    Ok(Bytes::from(if is_rename { "+OK\r\n" } else { ":1\r\n" }))
}
