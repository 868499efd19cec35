//! Commands that need whole values.

use super::job;
use super::nodes::Nodes;
use crate::command::{Across, Found, copy_options};
use crate::config::Setting;
use crate::coordinator::transaction::attempt::Halt;
use crate::resp::raw::encode_error;
use crate::resp::{Args, ArgsBuf};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Executes any command that reads some keys, and writes at most one.
pub(super) async fn compute(
    nodes: &mut Nodes<'_>,
    request @ (found, args): (Found, Args<'_>),
) -> Result<Bytes, Halt> {
    let keys = found.row.keys;
    let read =
        keys.ranges.iter().zip(found.row.touches).filter(|(_, touch)| !touch.flags.contains(&"OW"));
    let read: BTreeSet<_> =
        read.flat_map(|(&range, _)| keys.positions_in(range, args)).map(|at| args.at(at)).collect();
    let wanted: Vec<_> = read.iter().map(|&key| (key, "VALUE", None)).collect();
    let parcels = read.into_iter().zip(nodes.gather(&wanted).await?);
    let values = parcels
        .filter_map(|(key, parcel)| Some(ArgsBuf::build(&[b"LARDER", b"PUT", key, &parcel?[..]])));
    job::execute(nodes, request, values.collect()).await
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
