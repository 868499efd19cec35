//! SCAN over all nodes: in a cluster slot by slot, in a fixed list node by node.

use super::merge::Join;
use super::{Part, Planned, Stop};
use crate::cluster::{NODES_MAX, SlotTable};
use crate::command::scan_cursor;
use crate::resp::{Args, ArgsBuf};
use crate::store::SlotCursor;
use bytes::Bytes;

/// Plans a call of SCAN. `node_of` maps slots to nodes.
///
/// In a cluster, the cursor names a slot, and the call goes to its current owner (`command/slot_scan.rs`). In a fixed
/// list, the cursor is that of a node, times [`NODES_MAX`], plus the index of the node.
pub(in crate::coordinator) fn cursor(
    table: &SlotTable,
    node_of: impl Fn(u16) -> Result<usize, Stop>,
    db: u8,
    args: Args<'_>,
) -> Result<Planned, Stop> {
    let cursor = scan_cursor(args.at(1))?;
    let mut words: Vec<&[u8]> = args.from(0).collect();
    if !table.is_fixed_list() {
        words.insert(0, b"LARDER");
        let node = node_of(SlotCursor::slot_of(cursor))?;
        let part = Part::whole(node, db, ArgsBuf::build(&words).args());
        return Ok(Planned::Parts(vec![part], Join::Whole));
    }
    let (node, nodes) = ((cursor % NODES_MAX as u64) as usize, table.nodes().len());
    if node >= nodes {
        return Ok(Planned::Here(Bytes::from_static(b"*2\r\n$1\r\n0\r\n*0\r\n")));
    }
    let inner = (cursor / NODES_MAX as u64).to_string();
    words[1] = inner.as_bytes();
    let part = Part::whole(node, db, ArgsBuf::build(&words).args());
    Ok(Planned::Parts(vec![part], Join::Cursor { node, is_last: node + 1 == nodes }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns where a scan continues: the index of the node, its cursor there, and whether it is the last node.
    fn walk(cursor: &str) -> Result<Option<(usize, String, bool)>, Stop> {
        let table = SlotTable::even(vec!["a:1".into(), "b:1".into(), "c:1".into()]).unwrap();
        let args = ArgsBuf::build(&[b"SCAN", cursor.as_bytes(), b"COUNT", b"5"]);
        Ok(match super::cursor(&table, |_| Err(Stop::Wait), 0, args.args())? {
            Planned::Here(reply) => {
                assert_eq!(reply, "*2\r\n$1\r\n0\r\n*0\r\n");
                None
            }
            Planned::Parts(parts, Join::Cursor { is_last, .. }) => {
                let request = String::from_utf8(parts[0].request.front().to_vec()).unwrap();
                let inner = request.split("\r\n").nth(4).unwrap().to_owned();
                Some((parts[0].node, inner, is_last))
            }
            _ => panic!("not a cursor"),
        })
    }

    #[test]
    fn cursors_name_the_node_of_a_fixed_list() {
        assert_eq!(walk("0"), Ok(Some((0, "0".into(), false))));
        assert_eq!(walk("10001"), Ok(Some((1, "10".into(), false))));
        assert_eq!(walk("7002"), Ok(Some((2, "7".into(), true))));
        assert_eq!(walk("7003"), Ok(None));
        assert!(walk("x").is_err());
    }
}
