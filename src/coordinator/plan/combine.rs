//! Plans requests whose reply combines the values of several keys.

use super::merge::Join;
use super::{Part, Planned, Stop};
use crate::cluster::slot_of;
use crate::command::Found;
use crate::resp::{Args, ArgsBuf};
use std::collections::HashMap;

/// The most memory that a value takes for each byte in the format of DUMP, roughly.
pub(crate) const MEMORY_PER_BYTE: u64 = 4;

/// Plans a request whose reply combines the values of its keys. If the keys are on several nodes, fetches the values,
/// each once. A Larder node does not even encode one that is larger than `bytes_max`.
pub(in crate::coordinator) fn combine(
    node_of: impl Fn(u16) -> Result<usize, Stop>,
    is_larder: impl Fn(usize) -> bool,
    bytes_max: u64,
    db: u8,
    found: Found,
    args: Args<'_>,
) -> Result<Planned, Stop> {
    let keys: Vec<&[u8]> = found.row.keys.positions(args).map(|at| args.at(at)).collect();
    let nodes: Vec<usize> =
        keys.iter().map(|key| node_of(slot_of(key))).collect::<Result<_, _>>()?;
    let together = nodes.iter().all(|node| *node == nodes[0]);
    match found.row.run.combine {
        Some(combine) if !together => {
            let memory_max = bytes_max.saturating_mul(MEMORY_PER_BYTE).to_string();
            let dump = |key: &[u8], node: usize| {
                let limited: [&[u8]; 4] = [b"LARDER", b"DUMP", key, memory_max.as_bytes()];
                let words = if is_larder(node) { &limited[..] } else { &[b"DUMP", key] };
                Part::whole(node, db, ArgsBuf::build(words).args())
            };
            let (mut parts, mut known) = (Vec::new(), HashMap::new());
            for ((&key, &node), ordinal) in keys.iter().zip(&nodes).zip(0..) {
                let at: usize = *known.entry(key).or_insert(parts.len());
                if at == parts.len() {
                    parts.push(dump(key, node));
                }
                parts[at].keys.push(ordinal);
            }
            Ok(Planned::Parts(parts, Join::Combine { combine, args: args.to_owned() }))
        }
        // A request without keys is invalid; any node can return the error.
        _ => {
            let node = nodes.first().map_or_else(|| node_of(0), |node| Ok(*node))?;
            Ok(Planned::Parts(vec![Part::whole(node, db, args)], Join::Whole))
        }
    }
}
