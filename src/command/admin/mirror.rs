//! DEBUG MIRROR: copies the store by its journal, and compares both. The differential tests call it between commands.

use super::debug::digest;
use crate::collections::Collection;
use crate::command::index::Index;
use crate::command::options::positive;
use crate::command::replay::Replay;
use crate::command::row::Context;
use crate::dump::append_part;
use crate::journal::Reader;
use crate::resp::{Args, Error, Reply};
use crate::slot::SlotSet;
use crate::state::Server;
use crate::stats::now_us;
use crate::store::{DATABASES_MAX, Glimpse, Policy, ScanCursor, Store, ValueRef, Visitor};
use std::collections::BTreeMap;
use std::sync::Arc;

/// `DEBUG MIRROR steps`: completes and checks the last copy. Unless `steps` is 0, begins another one, with this many
/// steps of its walk. Other clients must not write meanwhile.
pub(in crate::command) fn mirror(
    index: &'static Index,
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let steps = positive(args.at(2))?;
    if let Some(node) = cx.server.node().filter(|_| !cx.session.execution.in_script) {
        let (store, mut current) = (&node.store, node.mirror.lock());
        if let Some(reader) = current.take() {
            check(index, cx.server, store, reader).map_err(|error| format!("ERR {error}"))?;
        }
        if steps > 0 {
            let reader = current.insert(Reader::new(store.clone(), SlotSet::all()));
            reader.record_carried(true);
            (0..steps).take_while(|_| reader.fill(cx.now())).for_each(drop);
        }
    }
    reply.ok();
    Ok(())
}

fn check(
    index: &'static Index,
    server: &Server,
    store: &Store,
    mut reader: Reader,
) -> anyhow::Result<()> {
    let copy = Arc::new(Store::new(0, Policy::NoEviction));
    let (mut replay, mut block) = (Replay::of(index, server, copy.clone()), Vec::new());
    while reader.fill(now_us() / 1000) {}
    reader.end();
    while reader.read(&mut block)? {
        anyhow::ensure!(replay.apply(server, &block)? == 0, "a command has failed on the copy");
        block.clear();
    }
    // What expires while the stores are compared is left out.
    let soon = now_us() / 1000 + 2000;
    for db in 0..DATABASES_MAX as u8 {
        let [one, other] = [store, &copy].map(|store| contents(store, db, soon));
        let mut keys = one.keys().chain(other.keys());
        if let Some(key) = keys.find(|&key| one.get(key) != other.get(key)) {
            anyhow::bail!("the copy of '{}' in database {db} differs", key.escape_ascii());
        }
    }
    Ok(())
}

/// The deadline and the content of each key.
type Contents = BTreeMap<Vec<u8>, (Option<u64>, Vec<u8>)>;

fn contents(store: &Store, db: u8, now: u64) -> Contents {
    let (mut found, mut cursor) = (Found(Contents::new(), now), ScanCursor::default());
    let (mut keyspace, all) = (store.lock_all(db, now), SlotSet::all());
    while !cursor.is_end() {
        keyspace.visit_keys_of(&mut cursor, Some(&all), &mut found);
    }
    found.0
}

struct Found(Contents, u64);

impl Visitor for Found {
    fn visit(&mut self, glimpse: Glimpse<'_>) {
        let (outline, mut opened) = (glimpse.outline(), Default::default());
        let Some(value) = outline.value.open(&mut opened) else { return };
        let mut content = Vec::from(value.kind().name());
        match value {
            ValueRef::Collection(Collection::Hash(hash)) if hash.iter(self.1).next().is_none() => {
                return;
            }
            // Its digest leaves out groups and counters.
            ValueRef::Collection(Collection::Stream(_)) => append_part(&mut content, value),
            value => content.extend(digest(value, self.1)),
        }
        self.0.insert(glimpse.key.to_vec(), (outline.expires_at, content));
    }

    fn continues(&mut self, _: usize) -> bool {
        true
    }
}
