//! The keys of all nodes, for an export (`server/export.rs`). This runs on the export's thread.
//!
//! Each database is read in the order of slots, each slot at its current owner. If a slot moves meanwhile, the next
//! owner sends it from its beginning, and the keys that the file already has are skipped. So a record is passed on only
//! when it is whole.
//!
//! The slots of a failed node start empty, and must not be exported so. A connection to each node is therefore open
//! from the start: if it ends while the node has slots, or if a table reports a loss, the export fails.

use crate::cluster::{Epoch, NodeId, Owner, SLOTS, SlotTable, slot_of};
use crate::coordinator::backend::dial::dial;
use crate::coordinator::backend::handshake::within;
use crate::coordinator::backend::libraries;
use crate::coordinator::backend::login::{Handshake, Node, log_in};
use crate::coordinator::backend::settings::Settings;
use crate::dump::rdb_writer::{Dialect, PART_BYTES};
use crate::server::Server;
use crate::server::descriptors::Purpose;
use crate::server::export::backup::{Remote, Sources};
use crate::server::export::feed::{Feed, Frame};
use crate::server::export::{Census, File, Key, PATIENCE, RETRY_PAUSE, Sink, Source};
use anyhow::{Context, Result, anyhow, bail, ensure};
use siphasher::sip128::SipHasher13;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the nodes are checked while records are passed on.
const CHECK_PERIOD: Duration = Duration::from_millis(50);

/// The address of a node, and its id in a cluster.
type Name = (String, Option<NodeId>);

/// The nodes of a coordinator.
pub(super) struct Nodes {
    server: Arc<Server>,
    settings: Arc<Settings>,
    /// `None` for a backup.
    dialect: Option<Dialect>,
    /// The table at the start.
    epoch: Epoch,
    feeds: BTreeMap<Name, Feed>,
    /// The node whose order is not done.
    sending: Option<Name>,
    census: Census,
    checked_at: Instant,
}

impl Nodes {
    pub(super) fn new(server: Arc<Server>, settings: Arc<Settings>) -> Self {
        Nodes {
            server,
            settings,
            dialect: None,
            epoch: 0,
            feeds: BTreeMap::new(),
            sending: None,
            census: Census::default(),
            checked_at: Instant::now(),
        }
    }

    fn table(&self) -> Arc<SlotTable> {
        match (&*self.settings, self.server.cluster_handle()) {
            (Settings::List { table, .. }, _) => table.clone(),
            (_, Some(cluster)) => cluster.routes.borrow().clone(),
            (_, None) => Arc::new(SlotTable::nothing()),
        }
    }

    /// Returns the nodes that have slots, even if they are down.
    fn owners(&self) -> Vec<Name> {
        let Some(cluster) = self.server.cluster_handle() else {
            return self.table().nodes().iter().map(|addr| (addr.clone(), None)).collect();
        };
        cluster
            .cluster_view()
            .table
            .owners()
            .map(|node| (node.address.clone(), Some(node.id)))
            .collect()
    }

    /// Fails if a node has failed, and connects to new ones.
    fn check(&mut self) -> Result<()> {
        if let Some(cluster) = self.server.cluster_handle()
            && let Some(loss) =
                cluster.cluster_view().table.losses.iter().find(|loss| loss.epoch > self.epoch)
        {
            bail!("cannot export the node {}: it has failed, and its keys are lost", loss.address);
        }
        let closed = self.feeds.iter().filter(|(_, feed)| feed.is_closed());
        for name in closed.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.give_up(&name, anyhow!("it has closed the connection"))?;
        }
        for name in self.owners() {
            if !self.feeds.contains_key(&name)
                && let Err(error) = self.connect(&name)
            {
                self.give_up(&name, error)?;
            }
        }
        self.checked_at = Instant::now();
        Ok(())
    }

    fn check_if_due(&mut self) -> Result<()> {
        if self.checked_at.elapsed() < CHECK_PERIOD { Ok(()) } else { self.check() }
    }

    /// Handles the end of a connection, which is no failure if the node has handed over its slots.
    fn give_up(&mut self, name: &Name, error: anyhow::Error) -> Result<()> {
        self.feeds.remove(name);
        self.sending.take_if(|sending| sending == name);
        ensure!(!self.owners().contains(name), "cannot export the node {}: {error:#}", name.0);
        Ok(())
    }

    fn connect(&mut self, name: &Name) -> Result<()> {
        let connecting = async {
            let node = Node { addr: &name.0, id: name.1 };
            let mut stream = dial(node.addr, Purpose::Shared).await?;
            let is_larder = log_in(&mut Handshake::new(&mut stream), &self.settings, node).await?;
            ensure!(is_larder, "it does not run Larder: use `redis-cli --rdb` at each node");
            // Another coordinator may have loaded one since the last heartbeat.
            libraries::exchange_on(&mut stream, &self.server).await?;
            anyhow::Ok(stream.unregister()?)
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let socket = runtime.block_on(within(PATIENCE, connecting));
        let socket = socket.with_context(|| format!("it has been silent for {PATIENCE:?}"))??;
        let (feed, census) = Feed::open(socket, self.dialect)?;
        self.census.keys += census.keys;
        self.census.databases = self.census.databases.max(census.databases);
        self.census.expiring_hashes += census.expiring_hashes;
        self.feeds.insert(name.clone(), feed);
        Ok(())
    }

    /// Passes on what the owner of the current slot sends of this and the following slots.
    fn relay(&mut self, db: u8, at: &mut Position, file: &mut File) -> Result<()> {
        let table = self.table();
        let owner @ Owner::Node(index) = table.owner(at.slot) else { return Ok(()) };
        let end = (at.slot..SLOTS as u16).find(|&slot| table.owner(slot) != owner);
        let end = end.unwrap_or(SLOTS as u16);
        let name = (table.nodes()[index].clone(), table.node(index).id);
        let Some(feed) = self.feeds.get_mut(&name) else { return Ok(()) };
        if let Err(error) = feed.order(db, at.slot..end) {
            return self.give_up(&name, error);
        }
        self.sending = Some(name.clone());
        at.begin_again();
        let (mut content, mut record) = (Vec::new(), Vec::new());
        while let Some(feed) = self.sending.as_ref().and_then(|name| self.feeds.get_mut(name)) {
            match feed.read(&mut content) {
                Ok(Frame::Portion(bytes)) => {
                    record.extend_from_slice(bytes);
                    file.tick()?;
                }
                Ok(Frame::Key(key)) => {
                    if table.is_fixed_list() || at.admit(&key) {
                        file.append(&record, &mut || self.check_if_due())?;
                        file.end(&key)?;
                    }
                    record.clear();
                    record.shrink_to(PART_BYTES);
                }
                Ok(Frame::Reached(slot)) => {
                    at.advance(slot.min(end));
                    self.sending = None;
                }
                Err(error) => self.give_up(&name, error)?,
            }
        }
        Ok(())
    }
}

impl Sources for Nodes {
    fn open_backup(&mut self) -> Result<Vec<Remote>> {
        let (mut owners, table) = (self.owners(), self.table());
        ensure!(!owners.is_empty(), "no node has slots yet: see `larder cluster status`");
        owners.sort_by(|a, b| (a.1, &a.0).cmp(&(b.1, &b.0)));
        let open = |name: Name| {
            self.connect(&name)
                .with_context(|| format!("TRYAGAIN cannot back up the node {}", name.0))?;
            let feed = self.feeds.remove(&name).context("it has closed the connection")?;
            let fixed = table.slots_of(&name.0).filter(|_| table.is_fixed_list());
            let slots = fixed.map_or(0..SLOTS as u16, |slots| *slots.start()..slots.end() + 1);
            Ok(Remote { address: name.0, slots, feed })
        };
        owners.into_iter().map(open).collect()
    }
}

impl Source for Nodes {
    fn open(&mut self, dialect: Dialect) -> Result<Census> {
        ensure!(!self.owners().is_empty(), "no node has slots yet: see `larder cluster status`");
        self.dialect = Some(dialect);
        self.epoch =
            self.server.cluster_handle().map_or(0, |cluster| cluster.cluster_view().table.epoch);
        self.check()?;
        Ok(std::mem::take(&mut self.census))
    }

    fn write(&mut self, db: u8, file: &mut File) -> Result<()> {
        let (mut at, mut advanced) = (Position::new(), Instant::now());
        while usize::from(at.slot) < SLOTS {
            let before = (at.slot, at.written.len());
            self.relay(db, &mut at, file)?;
            self.check()?;
            if (at.slot, at.written.len()) != before {
                advanced = Instant::now();
                continue;
            }
            ensure!(
                advanced.elapsed() < PATIENCE,
                "no node has served slot {} for {PATIENCE:?}: see `larder cluster status`",
                at.slot
            );
            file.tick()?;
            std::thread::sleep(RETRY_PAUSE);
        }
        Ok(())
    }
}

/// How far a database is written.
struct Position {
    /// The first slot that is not complete.
    slot: u16,
    /// Hashes of its keys that the file has.
    written: Vec<u128>,
    /// How many of them came before the current order. These are sorted.
    earlier: usize,
    hasher: SipHasher13,
}

impl Position {
    fn new() -> Self {
        let hasher = SipHasher13::new_with_keys(fastrand::u64(..), fastrand::u64(..));
        Position { slot: 0, written: Vec::new(), earlier: 0, hasher }
    }

    fn advance(&mut self, slot: u16) {
        if slot > self.slot {
            (self.slot, self.earlier) = (slot, 0);
            self.written.clear();
        }
    }

    fn begin_again(&mut self) {
        self.written.sort_unstable();
        self.earlier = self.written.len();
    }

    /// Advances to a key. Returns whether the file lacks it.
    fn admit(&mut self, key: &Key<'_>) -> bool {
        self.advance(slot_of(key.name));
        let hash = self.hasher.hash(key.name).as_u128();
        let is_new = self.written[..self.earlier].binary_search(&hash).is_err();
        if is_new {
            self.written.push(hash);
        }
        is_new
    }
}
