//! SCAN over all nodes: in a cluster slot by slot, in a fixed list node by node.

use super::merge::Join;
use super::{Part, Planned, Stop};
use crate::cluster::{NODES_MAX, Primary, SlotTable};
use crate::command::{scan_bytes_max, scan_cursor};
use crate::resp::raw::{elements, first_line, header, text};
use crate::resp::{Args, ArgsBuf, parse_int, put_bulk};
use crate::server::Server;
use crate::store::SlotCursor;
use bytes::{Bytes, BytesMut};

/// Plans a call of SCAN. `node_of` maps slots to nodes.
///
/// In a cluster, the cursor names a slot, and the call goes to its current primary (`command/slot_scan.rs`). In a fixed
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

/// A call of SCAN, which goes on at the next node until its COUNT is spent.
///
/// A node does not say how many keys it has visited, so only those that it returns count. The call still ends at the
/// first node that has more than the rest.
pub(in crate::coordinator) struct Scan {
    /// What the next node gets.
    request: ArgsBuf,
    /// The number of the client's arguments.
    given: usize,
    left: i64,
    bytes_max: usize,
    cursor: u64,
    keys: BytesMut,
    count: i64,
    /// The reply of the only node so far, which may be an error.
    only: Option<Bytes>,
}

impl Scan {
    pub(in crate::coordinator) fn new(server: &Server, args: Args<'_>) -> Self {
        let count = (2..args.len()).step_by(2).rfind(|&at| args.is(at, "COUNT"));
        Scan {
            request: args.to_owned(),
            given: args.len(),
            left: count.and_then(|at| parse_int(args.get(at + 1)?)).unwrap_or(10),
            bytes_max: scan_bytes_max(server),
            cursor: scan_cursor(args.at(1)).unwrap_or(0),
            keys: BytesMut::new(),
            count: 0,
            only: None,
        }
    }

    pub(in crate::coordinator) fn request(&self) -> Args<'_> {
        self.request.args()
    }

    /// Takes the reply to [`Scan::request`]. Returns whether there is another. After an error of a later node, the
    /// client gets the keys so far, and meets the error with its next call.
    pub(in crate::coordinator) fn add(&mut self, reply: Bytes, table: &SlotTable) -> bool {
        let is_first = self.request.args().len() == self.given;
        let Some((next, count, keys)) = parse(&reply) else {
            self.only = is_first.then_some(reply);
            return false;
        };
        let node_at = |cursor| match table.is_fixed_list() {
            true => Primary::Node((cursor % NODES_MAX as u64) as usize),
            false => table.primary(SlotCursor::slot_of(cursor)),
        };
        let has_reached_next = next != 0 && node_at(next) != node_at(self.cursor);
        (self.cursor, self.count, self.left) = (next, self.count + count, self.left - count);
        let goes_on =
            has_reached_next && self.left > 0 && self.keys.len() + keys.len() < self.bytes_max;
        if is_first && !goes_on {
            self.only = Some(reply);
            return false;
        }
        self.keys.extend_from_slice(keys);
        let (cursor, left) = (next.to_string(), self.left.to_string());
        let mut words: Vec<&[u8]> = self.request.args().from(0).take(self.given).collect();
        words[1] = cursor.as_bytes();
        // Of several, the last counts.
        words.extend([b"COUNT", left.as_bytes()]);
        self.request = ArgsBuf::build(&words);
        goes_on
    }

    pub(in crate::coordinator) fn reply(self) -> Bytes {
        self.only.unwrap_or_else(|| {
            let mut out = BytesMut::with_capacity(self.keys.len() + 64);
            header(&mut out, b'*', 2);
            put_bulk(&mut out, self.cursor.to_string().as_bytes());
            header(&mut out, b'*', self.count);
            out.extend_from_slice(&self.keys);
            out.freeze()
        })
    }
}

/// Returns the cursor in a reply to SCAN, the number of its keys, and their encoding.
fn parse(reply: &[u8]) -> Option<(u64, i64, &[u8])> {
    let [cursor, keys] = <[_; 2]>::try_from(elements(reply)?).ok()?;
    let (head, end) = first_line(&reply[keys.clone()])?;
    Some((
        scan_cursor(text(&reply[cursor])?).ok()?,
        parse_int(head.get(1..)?)?,
        &reply[keys][end..],
    ))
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
