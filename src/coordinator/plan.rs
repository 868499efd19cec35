//! Plans a request: which nodes it is sent to, in which form, and how to merge their replies. Pure functions: a row,
//! arguments and a slot table in, a plan out.

mod combine;
pub(super) mod failure;
pub(super) mod gather;
pub(super) mod latency;
pub(super) mod merge;
pub(super) mod transaction;
pub(super) mod users;
mod walk;

pub(super) use combine::{MEMORY_PER_BYTE, combine};
pub(super) use walk::{Scan, cursor};

use crate::cluster::{SlotTable, slot_of};
use crate::command::{Apart, Found, GlobPattern, KeyRange, Merge, Route, flag, slowlog_wanted};
use crate::config::{self, PARAMS, Param};
use crate::inspect::info::SECTIONS_OF_NODES;
use crate::report::Form;
use crate::resp::{Args, ArgsBuf, Error, Output, encode};
use crate::state::Session;
use bytes::Bytes;
use merge::{Join, ListedNode};

/// Data that a link needs in addition to the encoded request.
#[derive(Clone, Copy)]
pub(super) struct Envelope {
    /// The database in which it starts.
    pub(super) db: u8,
    /// The highest database that it uses or selects.
    pub(super) highest_db: u8,
    /// The number of replies before the actual one.
    pub(super) preamble: usize,
    /// The client has CLIENT NO-TOUCH on: accesses do not count.
    pub(super) is_quiet: bool,
    /// The id of the client; 0 for none.
    pub(super) client: u64,
}

impl Envelope {
    /// Creates the envelope of a single command of a client.
    pub(super) fn of(session: &Session) -> Self {
        let (is_quiet, client) = (session.is_quiet, session.client.id);
        Envelope { is_quiet, client, ..Envelope::single(session.db()) }
    }

    /// Creates the envelope of a single command for a database.
    pub(super) fn single(db: u8) -> Self {
        Envelope { db, highest_db: db, preamble: 0, is_quiet: false, client: 0 }
    }
}

/// The part of a request for one node.
pub(crate) struct Part {
    /// The node's number.
    pub(super) node: usize,
    /// Its database.
    pub(super) db: u8,
    /// The request, encoded.
    pub(super) request: Output,
    /// The indexes of its keys among those of the request.
    pub(super) keys: Vec<u32>,
    /// The number of replies before the actual one.
    pub(super) preamble: usize,
    /// Whether it may select another database.
    pub(super) moves_db: bool,
    /// The highest database that it uses or selects.
    pub(super) highest_db: u8,
}

impl Part {
    pub(super) fn new(node: usize, db: u8, request: impl Into<Output>) -> Self {
        let request = request.into();
        Part { node, db, request, keys: Vec::new(), preamble: 0, moves_db: false, highest_db: db }
    }

    /// Returns the memory that it occupies until the reply, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.request.len() + self.keys.len() * size_of::<u32>()
    }

    /// Returns the envelope for a link.
    pub(super) fn envelope(&self, is_quiet: bool, client: u64) -> Envelope {
        let &Part { db, highest_db, preamble, .. } = self;
        Envelope { db, highest_db, preamble, is_quiet, client }
    }

    /// Creates a part with the whole request.
    pub(super) fn whole(node: usize, db: u8, args: Args<'_>) -> Self {
        let mut request = Output::default();
        args.forward_into(&mut request);
        Part::new(node, db, request)
    }
}

/// How a request is executed.
pub(crate) enum Planned {
    /// Not at all, because the reply is known.
    Here(Bytes),
    /// By this server alone.
    Local,
    /// By nodes. Depending on the route, also by this server, whose reply is still to be added.
    Parts(Vec<Part>, Join),
}

/// Why a request is not sent to nodes.
#[derive(PartialEq, Debug)]
pub(crate) enum Stop {
    /// Not yet: one of its slots is currently not served, or earlier requests wait for a slot.
    Wait,
    /// It fails.
    Fail(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Stop::Fail(error)
    }
}

/// Returns the slot of a request whose keys must all be in the same one.
pub(super) fn one_slot(found: Found, args: Args<'_>) -> Result<u16, Error> {
    check_groups(found, args)?;
    found.row.run.check_slots.map_or(Ok(()), |check| check(args))?;
    let mut positions = found.row.keys.positions(args);
    let slot = positions.next().map_or(0, |at| slot_of(args.at(at)));
    for at in positions {
        if slot_of(args.at(at)) != slot {
            return Err(Error::CROSS_SLOT);
        }
    }
    Ok(slot)
}

/// Returns whether a request cannot be routed by its keys alone: SORT with patterns, and MSETEX with a condition.
pub(super) fn needs_others(found: Found, args: Args<'_>) -> bool {
    found.row.run.check_slots.is_some_and(|check| check(args).is_err())
}

/// Plans a request whose keys must be in one slot, but are not; `error` says so, or that the request is invalid.
pub(super) fn apart(
    node_of: impl Fn(u16) -> Result<usize, Stop>,
    db: u8,
    found: Found,
    args: Args<'_>,
    error: Error,
) -> Result<Planned, Stop> {
    match &found.row.apart {
        Some(Apart::Refuse { check, absent }) if error == Error::CROSS_SLOT => {
            check(args)?;
            let key = found.row.keys.first(args).unwrap_or_default();
            let exists = ArgsBuf::build(&[b"EXISTS", key]);
            let part = Part::whole(node_of(slot_of(key))?, db, exists.args());
            Ok(Planned::Parts(vec![part], Join::Absent(absent)))
        }
        Some(Apart::Each(each, merge)) if error == Error::CROSS_SLOT => {
            let requests = each(args)?;
            let mut parts = Vec::with_capacity(requests.len());
            for (key, request) in &requests {
                parts.push(Part::whole(node_of(slot_of(key))?, db, request.args()));
            }
            Ok(Planned::Parts(parts, Join::Merge { merge: *merge, keys: requests.len() }))
        }
        _ => Err(Stop::Fail(error)),
    }
}

/// Checks that each key has all of its arguments, as in MSET.
fn check_groups(found: Found, args: Args<'_>) -> Result<(), Error> {
    let (first, last, step) = found.row.keys.legacy();
    let step = usize::from(step.unsigned_abs()).max(1);
    if last == -1 && !(args.len() - first as usize).is_multiple_of(step) {
        return Err(Error::arity(found.full_name));
    }
    Ok(())
}

/// Splits a request by key. `node_of` maps slots to nodes.
pub(super) fn split(
    nodes: usize,
    node_of: impl Fn(u16) -> Result<usize, Stop>,
    db: u8,
    found: Found,
    args: Args<'_>,
    merge: Merge,
) -> Result<Planned, Stop> {
    let keys = found.row.keys;
    // Keys that are counted may be followed by options.
    let (first, step, is_counted) = match (keys.ranges, keys.legacy()) {
        (&[KeyRange::Counted(at)], _) => (at as usize + 1, usize::from(keys.counted_step), true),
        (_, (first, _, step)) => (first as usize, usize::from(step.unsigned_abs()), false),
    };
    check_groups(found, args)?;
    found.row.run.check_slots.map_or(Ok(()), |check| check(args))?;
    let mut by_node: Vec<Vec<u32>> = vec![Vec::new(); nodes];
    for (ordinal, at) in keys.positions(args).enumerate() {
        by_node[node_of(slot_of(args.at(at)))?].push(ordinal as u32);
    }
    let mut primaries = by_node.iter().enumerate().filter(|(_, keys)| !keys.is_empty());
    if let (Some((node, _)), None) = (primaries.next(), primaries.next()) {
        return Ok(Planned::Parts(vec![Part::whole(node, db, args)], Join::Whole));
    }
    let total: usize = by_node.iter().map(Vec::len).sum();
    let parts = by_node.into_iter().enumerate().filter(|(_, keys)| !keys.is_empty());
    let parts = parts.map(|(node, ordinals)| {
        let mut indexes = Vec::with_capacity(1 + ordinals.len() * step);
        indexes.push(0);
        for &ordinal in &ordinals {
            let at = first + ordinal as usize * step;
            indexes.extend(at..at + step);
        }
        let mut request = Output::default();
        if is_counted {
            let count = ordinals.len().to_string();
            let mut words = vec![args.at(0), count.as_bytes()];
            words.extend(indexes[1..].iter().map(|&at| args.at(at)));
            words.extend(args.from(first + total * step));
            encode(request.buffer(), words.into_iter());
        } else {
            // The path of JSON.MGET follows its keys.
            indexes.extend(first + total * step..args.len());
            args.forward_some(&indexes, &mut request);
        }
        Part { keys: ordinals, ..Part::new(node, db, request) }
    });
    Ok(Planned::Parts(parts.collect(), Join::Merge { merge, keys: total }))
}

/// Sends a request to every node. `has_one_node` says that this is a `larder server` with only one.
pub(super) fn all_nodes(
    table: &SlotTable,
    has_one_node: bool,
    db: u8,
    args: Args<'_>,
    merge: Merge,
) -> Result<Planned, Error> {
    let nodes = table.nodes().len();
    let mut parts: Vec<Part> = (0..nodes).map(|node| Part::whole(node, db, args)).collect();
    if merge == Merge::RandomKey {
        // Also asks for their sizes, so that all keys of the cluster are equally likely.
        let dbsize = ArgsBuf::build(&[b"DBSIZE"]);
        parts.extend((0..nodes).map(|node| Part::whole(node, db, dbsize.args())));
    }
    if matches!(merge, Merge::Slowlog | Merge::SlowlogLen) {
        // The limit applies to all nodes together.
        let limit = ArgsBuf::build(&[b"CONFIG", b"GET", b"slowlog-max-len"]);
        parts.extend((0..nodes).map(|node| Part::whole(node, db, limit.args())));
    }
    let join = match merge {
        Merge::Slowlog => {
            let named = |node: usize| (table.nodes()[node].clone(), table.node(node).number);
            let nodes = (0..nodes).map(named).collect();
            Join::Slowlog { count: slowlog_wanted(args)?, nodes, has_one_node }
        }
        Merge::Texts => Join::Texts { nodes: table.nodes().to_vec() },
        merge => Join::Merge { merge, keys: 0 },
    };
    Ok(Planned::Parts(parts, join))
}

/// Returns whether a request that is executed here and on nodes fails if a node is down.
pub(super) fn needs_all(merge: Merge, args: Args<'_>) -> bool {
    match merge {
        Merge::Info | Merge::ConfigGet | Merge::Report => false,
        Merge::Own | Merge::Known | Merge::Running => false,
        Merge::ConfigSet => {
            // Applications turn saving off when they connect, which must work while a node is down.
            let ends_saving = |at| args.is(at, "SAVE") && args.is(at + 1, "");
            (2..args.len()).step_by(2).any(|at| is_of_nodes(args.at(at)) && !ends_saving(at))
        }
        _ => true,
    }
}

/// Returns whether a command lists or counts the keys of all nodes.
pub(super) fn reads_all_keys(found: Found) -> bool {
    use Merge::{Concat, RandomKey, Sum};
    found.row.has(flag::READONLY)
        && matches!(found.row.route, Route::Cursor | Route::AllNodes(Concat | Sum | RandomKey))
}

/// Returns whether a change of a parameter is forwarded to the nodes.
fn is_of_nodes(name: &[u8]) -> bool {
    config::find(name).is_some_and(Param::is_of_cluster)
}

/// The known nodes, for a request that is executed here and on nodes.
pub(super) struct Nodes<'a> {
    pub(super) table: &'a SlotTable,
    /// The indexes of those that are up.
    pub(super) up: Vec<usize>,
    /// Those that are down. Some may have left the cluster.
    pub(super) down: Vec<ListedNode>,
}

impl Nodes<'_> {
    /// Returns the nodes that are up. Of two members with the same address, only one exists: it has replaced the other.
    fn asked(&self) -> Vec<usize> {
        let mut asked: Vec<usize> = Vec::new();
        for &index in &self.up {
            let addr = &self.table.nodes()[index];
            if asked.iter().all(|&other| self.table.nodes()[other] != *addr) {
                asked.push(index);
            }
        }
        asked
    }

    /// Returns all nodes, each address once.
    fn shown(&self) -> Vec<ListedNode> {
        let mut shown: Vec<ListedNode> = Vec::new();
        let addrs = self.table.nodes().iter().chain(self.down.iter().map(|node| &node.addr));
        for addr in addrs {
            if shown.iter().all(|other| other.addr != *addr) {
                let up = || ListedNode { addr: addr.clone(), ..ListedNode::default() };
                let down = self.down.iter().find(|node| node.addr == *addr);
                shown.push(down.cloned().unwrap_or_else(up));
            }
        }
        shown
    }
}

/// Sends a request that this server also executes to the nodes that are up. Nodes that do not run Larder only get
/// requests that they understand.
pub(super) fn local_and_nodes(
    known: &Nodes<'_>,
    is_larder: impl Fn(usize) -> bool,
    db: u8,
    args: Args<'_>,
    merge: Merge,
) -> Result<Planned, Error> {
    let (nodes, up) = (known.table.nodes(), known.asked());
    let addrs: Vec<String> = up.iter().map(|&node| nodes[node].clone()).collect();
    let every = (0..nodes.len()).collect();
    let to = |nodes: Vec<usize>, request: Args<'_>| {
        nodes.into_iter().map(|node| Part::whole(node, db, request)).collect()
    };
    Ok(match merge {
        Merge::Info => {
            let sections = crate::inspect::info::wanted(args.from(1));
            if !sections.iter().any(|section| SECTIONS_OF_NODES.contains(section)) {
                return Ok(Planned::Local);
            }
            // The sums of other sections need fields from outside those sections, such as the id of a node's process.
            let asked = match sections[..] {
                [section @ ("keyspace" | "persistence" | "stats")] => section,
                _ => "default",
            };
            let request = ArgsBuf::build(&[b"INFO", asked.as_bytes()]);
            let all = known.shown();
            let join = Join::Info { own: Bytes::new(), sections, addrs, all };
            Planned::Parts(to(up, request.args()), join)
        }
        Merge::Report => {
            let form = Form::parse(args, 2)?;
            // Nodes send all sections, since the merged ones depend on each other. Without `compression`, for example,
            // `cache` would show compressed sizes to a user who must not see them.
            let request = ArgsBuf::build(&[b"LARDER", b"STATS", b"JSON"]);
            let sign_of_life = ArgsBuf::build(&[b"PING"]);
            let all = known.shown();
            let parts = up.into_iter().map(|node| {
                let request = if is_larder(node) { &request } else { &sign_of_life };
                Part::whole(node, db, request.args())
            });
            Planned::Parts(parts.collect(), Join::Report { own: Bytes::new(), form, addrs, all })
        }
        Merge::ConfigGet => {
            let of_nodes = PARAMS.iter().filter(|param| param.is_read_from_nodes());
            let names: Vec<&str> = of_nodes.flat_map(Param::names).chain(["nodes-down"]).collect();
            let (mut is_asked, mut shows_down) = (false, false);
            for pattern in args.from(2) {
                let pattern = GlobPattern::new(&pattern.to_ascii_lowercase());
                for name in names.iter().filter(|name| pattern.matches(name.as_bytes())) {
                    // redis-benchmark expects exactly one pair for `save`.
                    (is_asked, shows_down) = (true, shows_down || *name != "save");
                }
            }
            if !is_asked {
                return Ok(Planned::Local);
            }
            let down =
                nodes.iter().filter(|addr| shows_down && !addrs.contains(addr)).cloned().collect();
            // Even without any node to ask, the reply lists the nodes that are down.
            Planned::Parts(
                to(up, args),
                Join::Config { own: Bytes::new(), down, adds_limits: false },
            )
        }
        Merge::ConfigSet => {
            let mut words: Vec<&[u8]> = vec![args.at(0), args.at(1)];
            for at in (2..args.len()).step_by(2) {
                if is_of_nodes(args.at(at)) {
                    words.extend([args.at(at), args.at(at + 1)]);
                }
            }
            if words.len() == 2 {
                return Ok(Planned::Local);
            }
            let request = ArgsBuf::build(&words);
            let join = Join::Merge { merge: Merge::AllOk, keys: 0 };
            let nodes = match needs_all(merge, args) {
                true => every,
                // A redis-server keeps the rules that its operator gave it.
                false => up.into_iter().filter(|&node| is_larder(node)).collect(),
            };
            Planned::Parts(to(nodes, request.args()), join)
        }
        Merge::Own => Planned::Parts(to(up, args), Join::Own { own: Bytes::new(), change: None }),
        Merge::Running => Planned::Parts(to(up, args), Join::Running { own: Bytes::new() }),
        Merge::Known => Planned::Parts(to(up, args), Join::Known { own: Bytes::new() }),
        _ => Planned::Parts(to(every, args), Join::Merge { merge, keys: 0 }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{Member, NodeId, Primary, Route, Table};
    use crate::command::lookup;

    fn table() -> SlotTable {
        SlotTable::even(vec!["a:1".into(), "b:1".into(), "c:1".into()]).unwrap()
    }

    fn node_of(slot: u16) -> Result<usize, Stop> {
        match table().primary(slot) {
            Primary::Node(index) => Ok(index),
            _ => Err(Stop::Wait),
        }
    }

    fn request(line: &str) -> ArgsBuf {
        ArgsBuf::build(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }

    #[test]
    fn splits_by_key_and_remembers_their_order() {
        // Slots 12182, 5061 and 15495: nodes 2, 0 and 2.
        let args = request("MSET foo 1 bar 2 a 3");
        let found = lookup(args.args()).unwrap();
        let Ok(Planned::Parts(parts, Join::Merge { merge, keys })) =
            split(3, node_of, 3, found, args.args(), Merge::AllOk)
        else {
            panic!("not split")
        };
        assert_eq!((merge, keys, parts.len()), (Merge::AllOk, 3, 2));
        assert_eq!((parts[0].node, parts[0].keys.as_slice(), parts[0].db), (0, &[1][..], 3));
        assert_eq!(parts[0].request.front(), b"*3\r\n$4\r\nMSET\r\n$3\r\nbar\r\n$1\r\n2\r\n");
        assert_eq!((parts[1].node, parts[1].keys.as_slice()), (2, &[0, 2][..]));
        let one = request("DEL {t}a {t}b");
        let found = lookup(one.args()).unwrap();
        let planned = split(3, node_of, 0, found, one.args(), Merge::Sum);
        assert!(matches!(planned, Ok(Planned::Parts(parts, Join::Whole)) if parts.len() == 1));
        let odd = request("MSET a 1 b");
        let error = split(3, node_of, 0, lookup(odd.args()).unwrap(), odd.args(), Merge::AllOk);
        assert_eq!(error.err(), Some(Stop::Fail(Error::arity("mset"))));
        // If the slot of a key is moving, the whole request waits.
        let moving = |slot| if slot == 5061 { Err(Stop::Wait) } else { node_of(slot) };
        let found = lookup(args.args()).unwrap();
        let waits = split(3, moving, 3, found, args.args(), Merge::AllOk);
        assert_eq!(waits.err(), Some(Stop::Wait));
    }

    #[test]
    fn one_slot_or_none() {
        let rename = request("RENAME {t}a {t}b");
        let found = lookup(rename.args()).unwrap();
        assert_eq!(one_slot(found, rename.args()), Ok(slot_of(b"t")));
        let across = request("RENAME foo bar");
        assert_eq!(one_slot(found, across.args()), Err(Error::CROSS_SLOT));
    }

    #[test]
    fn each_stream_is_read_by_itself() {
        let plan = |line: &str| {
            let args = request(line);
            apart(node_of, 3, lookup(args.args()).unwrap(), args.args(), Error::CROSS_SLOT)
        };
        let planned = plan("XREADGROUP GROUP g c COUNT 2 BLOCK 0 NOACK STREAMS foo bar > 7");
        let Ok(Planned::Parts(parts, Join::Merge { merge, keys })) = planned else {
            panic!("not split")
        };
        assert_eq!((merge, keys), (Merge::Deliveries, 2));
        assert_eq!((parts[0].node, parts[1].node, parts[1].db), (2, 0, 3));
        let request = String::from_utf8_lossy(parts[1].request.front()).into_owned();
        let words: Vec<&str> = request.split("\r\n").skip(2).step_by(2).collect();
        assert_eq!(words.join(" "), "XREADGROUP COUNT 2 GROUP g c NOACK STREAMS bar 7");
        // No node may deliver anything if the request is invalid.
        let invalid = plan("XREADGROUP GROUP g c STREAMS foo bar > $");
        assert!(matches!(invalid, Err(Stop::Fail(_))));
    }

    #[test]
    fn nodes_are_asked_for_all_sections() {
        let asked = |line: &str| {
            let args = request(line);
            let merge = Merge::Report;
            let is_larder = |node| node == 2;
            let table = table();
            let known = Nodes { table: &table, up: vec![0, 2], down: vec![] };
            let planned = local_and_nodes(&known, is_larder, 0, args.args(), merge);
            let Ok(Planned::Parts(parts, Join::Report { .. })) = planned else {
                panic!("not a report")
            };
            assert_eq!(parts[0].request.front(), b"*1\r\n$4\r\nPING\r\n");
            let request = String::from_utf8_lossy(parts[1].request.front()).into_owned();
            let words = request.split("\r\n").skip(2).step_by(2);
            words.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(asked("LARDER STATS TEXT"), "LARDER STATS JSON");
        assert_eq!(asked("LARDER STATS ages CACHE"), "LARDER STATS JSON");
    }

    #[test]
    fn an_address_is_one_node() {
        // A node was restarted without its directory: its former member is still in the table.
        let mut members = Table::default();
        for (number, address) in ["h:1", "h:2", "h:1"].into_iter().enumerate() {
            let id = NodeId([number as u8; 20]);
            members.admit(Member { id, address: address.to_owned(), capacity: 1 });
        }
        let table = SlotTable::of_table(&members, |_| false, |_| Route::Wait);
        let shown = |addr: &str, down_s| ListedNode {
            addr: addr.to_owned(),
            down_s,
            ..ListedNode::default()
        };
        let down = vec![shown("h:3", 7), shown("h:2", 5)];
        let known = Nodes { table: &table, up: vec![0, 2], down };
        assert_eq!(known.asked(), [0]);
        assert_eq!(known.shown(), [shown("h:1", 0), shown("h:2", 5), shown("h:3", 7)]);
    }
}
