//! The indexes of a cluster as a member knows them, and the thread that updates those of a node.

use super::allowance::SharedMemory;
use super::index::{Index, Status};
use super::schema::Schema;
use super::words::{invalid, shown};
use crate::report::IndexReport;
use crate::resp::{Args, Error};
use crate::stats::now_us;
use crate::store::Store;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::thread::{self, Thread};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Each write of any key is compared with every index.
const INDEXES_MAX: usize = 256;
/// Maximum size of all definitions. Each change of the metadata sends them to all members.
const DEFINITIONS_BYTES_MAX: usize = 256 << 10;
/// The indexer lets marks gather for so long, so that not every write has to wake it.
const GATHERING: Duration = Duration::from_millis(2);
/// It also looks for work at this interval: fields expire and memory becomes free without any mark.
const IDLE: Duration = Duration::from_millis(200);

/// An index as the metadata of a cluster stores it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Definition {
    pub(crate) name: String,
    /// Random. It tells an index from an earlier one of the same name.
    pub(crate) id: u64,
    /// Those of FT.CREATE after the name.
    pub(crate) arguments: Vec<String>,
}

pub(crate) type Definitions = Vec<Definition>;

impl Definition {
    /// Returns the command that creates the index, as a line for redis-cli.
    pub(crate) fn command(&self) -> String {
        let mut line = Vec::from("FT.CREATE");
        for word in std::iter::once(&self.name).chain(&self.arguments) {
            line.push(b' ');
            let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"'".contains(&byte);
            match !word.is_empty() && word.bytes().all(is_plain) {
                true => line.extend_from_slice(word.as_bytes()),
                false => crate::resp::quote(&mut line, word.as_bytes()),
            }
        }
        String::from_utf8_lossy(&line).into_owned()
    }

    /// Returns what a request of FT.CREATE asks for. [`Schema::parse`] checks the arguments.
    pub(crate) fn new(args: Args<'_>) -> Result<Self, Error> {
        if args.payload_len() + args.len() > DEFINITIONS_BYTES_MAX {
            return Err(too_many());
        }
        let text = |word: &[u8]| {
            String::from_utf8(word.to_vec())
                .map_err(|_| invalid(format_args!("`{}` is not UTF-8 text", shown(word))))
        };
        let arguments = args.from(2).map(text).collect::<Result<_, _>>()?;
        Ok(Definition { name: text(args.at(1))?, id: fastrand::u64(..), arguments })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.arguments.iter().chain([&self.name]).map(|it| it.len() + 1).sum()
    }
}

fn too_many() -> Error {
    invalid(format_args!(
        "there may be {INDEXES_MAX} indexes, whose definitions take {} KiB together",
        DEFINITIONS_BYTES_MAX >> 10
    ))
}

pub(crate) fn add_definition(all: &mut Definitions, new: Definition) -> Result<(), Error> {
    if all.iter().any(|it| it.name == new.name) {
        // Libraries look for these words, some of them at the start.
        return Err(Error::new("Index already exists"));
    }
    if all.len() >= INDEXES_MAX
        || all.iter().chain([&new]).map(Definition::bytes).sum::<usize>() > DEFINITIONS_BYTES_MAX
    {
        return Err(too_many());
    }
    all.push(new);
    Ok(())
}

/// Returns the error for an unknown index. It has the phrases of all versions of Redis, since libraries look for them.
pub(crate) fn not_found(name: &[u8]) -> Error {
    Error::from(format!(
        "SEARCH_INDEX_NOT_FOUND Index not found: {} (Unknown index name; no such index)",
        shown(name)
    ))
}

/// A definition that has been parsed.
#[derive(Clone)]
pub(crate) struct Known {
    pub(crate) id: u64,
    pub(crate) schema: Arc<Schema>,
}

#[derive(Default)]
struct State {
    by_name: BTreeMap<String, Known>,
    /// At a node, by id. The indexer removes those that are no longer defined.
    indexes: BTreeMap<u64, Arc<Index>>,
    indexer: Option<Thread>,
}

pub(crate) struct Catalog {
    state: Arc<Mutex<State>>,
    /// These limit the threads that scan at the same time. A scan that takes long changes from the first to the second,
    /// or a few slow queries would hold up all others.
    pub(crate) scans: Semaphore,
    pub(crate) long_scans: Semaphore,
    /// At a coordinator, for the rows of all queries.
    pub(crate) memory: SharedMemory,
}

impl Catalog {
    pub(crate) fn new(workers: usize) -> Self {
        let [scans, long_scans] = [(); 2].map(|()| Semaphore::new(workers.max(4)));
        Catalog { state: Arc::default(), scans, long_scans, memory: SharedMemory::default() }
    }

    /// Makes these the indexes of the member. With a store, it begins to build the new ones.
    pub(crate) fn install(
        &self,
        all: &[Definition],
        store: Option<&Arc<Store>>,
    ) -> Result<(), Error> {
        let (before, mut by_name) = (self.state.lock().by_name.clone(), BTreeMap::new());
        for Definition { name, id, arguments } in all {
            let known = match before.get(name).filter(|it| it.id == *id) {
                Some(same) => same.clone(),
                None => Known { id: *id, schema: Arc::new(Schema::parse(arguments)?) },
            };
            by_name.insert(name.clone(), known);
        }
        let state = &mut *self.state.lock();
        state.by_name = by_name;
        let Some(store) = store else { return Ok(()) };
        let indexer = match &mut state.indexer {
            Some(indexer) => indexer,
            none => {
                let shared = Arc::downgrade(&self.state);
                let spawned = thread::Builder::new()
                    .name("larder-indexer".into())
                    .spawn(move || run_indexer(&shared));
                none.insert(spawned.map_err(invalid)?.thread().clone())
            }
        };
        for Known { id, schema } in state.by_name.values() {
            let new = || Arc::new(Index::new(store.clone(), schema.clone(), indexer.clone()));
            state.indexes.entry(*id).or_insert_with(new);
        }
        let is_dropped = |id: u64| state.by_name.values().all(|it| it.id != id);
        state.indexes.iter().filter(|(id, _)| is_dropped(**id)).for_each(|(_, it)| it.release());
        indexer.unpark();
        Ok(())
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.state.lock().by_name.keys().cloned().collect()
    }

    pub(crate) fn ids(&self) -> Vec<u64> {
        self.state.lock().by_name.values().map(|it| it.id).collect()
    }

    pub(crate) fn find(&self, name: &[u8]) -> Option<Known> {
        self.state.lock().by_name.get(str::from_utf8(name).ok()?).cloned()
    }

    /// Returns the index of a node, for a thread that may wait: see [`Index`].
    pub(crate) fn index(&self, id: u64) -> Option<Arc<Index>> {
        let state = self.state.lock();
        state.indexes.get(&id).filter(|_| state.by_name.values().any(|it| it.id == id)).cloned()
    }

    /// Describes each index of a node.
    pub(crate) fn reports(&self) -> Vec<IndexReport> {
        let state = self.state.lock();
        let report = |(name, known): (&String, &Known)| {
            let Status { keys, failures, bytes, built, lacks_memory } =
                state.indexes.get(&known.id)?.status();
            Some(IndexReport { name: name.clone(), keys, failures, bytes, built, lacks_memory })
        };
        state.by_name.iter().filter_map(report).collect()
    }
}

/// Updates the indexes in turn, until the catalog is dropped.
fn run_indexer(state: &Weak<Mutex<State>>) {
    while let Some(state) = state.upgrade() {
        let (dropped, indexes): (Vec<_>, Vec<_>) = {
            let State { by_name, indexes, .. } = &mut *state.lock();
            let dropped =
                indexes.extract_if(.., |id, _| by_name.values().all(|it| it.id != *id)).collect();
            (dropped, indexes.values().cloned().collect())
        };
        drop((state, dropped));
        if indexes.into_iter().filter(|index| index.work(now_us() / 1000)).count() == 0 {
            thread::park_timeout(IDLE);
            thread::sleep(GATHERING);
        }
    }
}
