//! Checks and prepares what an earlier run has stored, before the members open their directories.
//!
//! A server is *alone* if its slot table and its voters name only its own members. Its user does not think of it as a
//! cluster, and expects what Redis does: the flags and files of this start win over what is stored, and a full disk
//! does not keep it from serving reads.

use super::memory;
use super::options::{Options, Preset};
use super::plan::{NODE_DIR, Plan, STANDBY_DIR};
use crate::cluster::failover::pairs::STANDBYS_MAX;
use crate::cluster::metadata::Metadata;
use crate::cluster::{NodeId, Table};
use crate::config::file::{FILE, Logins};
use crate::config::{Misuse, find, format_size, parse_size};
use crate::filesystem::{Draft, create_directory, deferred, reserve};
use crate::membership::{ClusterKey, DataDir};
use crate::persistence::{self, Lone};
use crate::store::Tier;
use anyhow::{Context, Result, bail};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

const KEY_FILE: &str = "cluster.key";
const LOGINS_FILE: &str = "logins.json";
/// Has the number of standbys of a server's last start.
const REPLICAS_FILE: &str = "replicas";
/// The nodes of one process start within this time.
const ONE_START: Duration = Duration::from_secs(60);
/// The room that a start needs for the slot table and the other small files of the members.
const START_BYTES: u64 = 128 << 10;

/// What a process knows of its cluster before it starts.
#[derive(Default)]
pub(super) struct Stored {
    /// `None` outside a cluster.
    pub(super) key: Option<ClusterKey>,
    pub(super) is_alone: bool,
    /// No other process can hold a lease of this cluster, so the leader need not wait for one to end.
    pub(super) is_private: bool,
}

/// Returns the number of standbys of a node. Unless `--replicas` says, a server has one if it is about to become a part of a
/// cluster, and keeps what it has if it is one already.
pub(super) fn replicas(options: &Options, plan: &Plan) -> u16 {
    let is_given = FILE.get().is_none_or(|file| file.at_start.is_given("replicas"));
    let path = plan.data_dir.as_ref().filter(|_| plan.preset == Preset::Server && !is_given);
    let Some(path) = path else { return options.replicas };
    let is_new = !Path::new(&format!("{path}/{NODE_DIR}1")).exists();
    // A directory that cannot be read is repaired or refused later, with the reason.
    let grows = || !plan.join.is_empty() && !has_met_others(path).unwrap_or(true);
    match is_new {
        true => (!plan.join.is_empty() || plan.key_file.is_some()).into(),
        false => match last_replicas(path) {
            0 => grows().into(),
            count => count,
        },
    }
}

/// Returns how many standbys the last start of the server with this data directory had.
fn last_replicas(path: &str) -> u16 {
    if let Ok(count) = fs::read_to_string(format!("{path}/{REPLICAS_FILE}")) {
        return count.trim().parse().map_or(1, |count: u16| count.min(STANDBYS_MAX));
    }
    // Up to 0.4.0, only the times of the last starts tell, as the directory of a former standby stays.
    let [node, standby] =
        [NODE_DIR, STANDBY_DIR].map(|it| DataDir::started_at(&format!("{path}/{it}1")));
    standby.is_some_and(|standby| node.is_none_or(|node| node < standby + ONE_START)).into()
}

/// Returns whether the server with this data directory has been in a cluster with other machines.
fn has_met_others(path: &str) -> Result<bool> {
    let (data, node) = (DataDir::open(path)?, DataDir::open(&format!("{path}/{NODE_DIR}1"))?);
    Ok(match data.read_table()? {
        Some(table) => names_others(&table, &[node.member_id()?]) || data.is_in_group()?,
        // Only a leader can have sent the metadata.
        None => data.is_in_group()? || data.metadata()? != Metadata::default(),
    })
}

fn names_others(table: &Table, own: &[NodeId]) -> bool {
    let standbys = table.streams().map(|(_, stream)| &stream.standby);
    table.members.values().chain(standbys).any(|it| !own.contains(&it.id))
}

pub(super) fn open(options: &Options, plan: &Plan) -> Result<Stored> {
    if !plan.is_cluster {
        return Ok(Stored::default());
    }
    if let Some(directory) = plan.snapshot_dir.as_ref().filter(|_| options.nodes > 0) {
        check_nodes(directory, options.nodes, options.nodes * options.replicas)?;
    }
    let key = Some(key(plan)?);
    let has_own_key = plan.key_file.is_none() && plan.join.is_empty();
    if plan.preset != Preset::Server {
        return Ok(Stored { key, is_alone: false, is_private: has_own_key });
    }
    plan.snapshot_dir.iter().try_for_each(|directory| check_room(options, directory))?;
    let is_alone = match &plan.data_dir {
        Some(path) => {
            DataDir::repair_server(path, &node_directories(plan, path), !plan.join.is_empty())?;
            let lone = prepare_alone(options, plan, path)?;
            let count = format!("{}\n", options.replicas);
            deferred::replace(&Path::new(path).join(REPLICAS_FILE), count.as_bytes())?;
            if let Some(root) = &plan.snapshot_dir {
                let lone = lone.as_ref().filter(|_| plan.join.is_empty());
                persistence::triage(root.as_ref(), &node_directories(plan, root), lone)?;
            }
            lone.is_some()
        }
        None if has_own_key => true,
        None if plan.join.is_empty() => bail!(Misuse(
            "a server with --cluster-key-file needs --dir for the slot table, or --join".to_owned()
        )),
        None => bail!(Misuse(
            "--join needs --dir, where the machine remembers its cluster. With `--save \"\"`, no key is written there".to_owned()
        )),
    };
    Ok(Stored { key, is_alone, is_private: is_alone && has_own_key })
}

/// Returns the subdirectories that the nodes of a server already have in one of its directories.
fn node_directories(plan: &Plan, root: &str) -> Vec<PathBuf> {
    let names = plan.members.iter().filter_map(|member| member.subdirectory.as_ref());
    names.map(|name| Path::new(root).join(name)).filter(|path| path.exists()).collect()
}

/// Returns where a server keeps the key that it has made.
fn own_key_file(plan: &Plan) -> Option<String> {
    let directory = plan.snapshot_dir.as_ref().filter(|_| plan.preset == Preset::Server)?;
    Some(format!("{directory}/{KEY_FILE}"))
}

/// Reads the cluster key, unless the process has to make one. The file is read only once, as it may be a pipe.
pub(super) fn read_key(plan: &Plan) -> Result<Option<ClusterKey>> {
    static READ: OnceLock<ClusterKey> = OnceLock::new();
    let own = || own_key_file(plan).filter(|it| Path::new(it).exists());
    if let (None, Some(path)) = (READ.get(), plan.key_file.clone().or_else(own)) {
        let key = ClusterKey::read(&path)?;
        READ.get_or_init(|| key);
    }
    Ok(READ.get().cloned())
}

/// Returns the cluster key. A server that is given none makes one, and keeps it for machines that join later.
fn key(plan: &Plan) -> Result<ClusterKey> {
    if let Some(key) = read_key(plan)? {
        return Ok(key);
    }
    if !plan.join.is_empty() {
        bail!(Misuse(
            "--join needs a key that all machines share: make one with `larder cluster keygen FILE`, copy it to each, and \
             give --cluster-key-file FILE"
                .to_owned()
        ));
    }
    let key = ClusterKey::generate()?;
    if let Some((directory, path)) = plan.snapshot_dir.as_ref().zip(own_key_file(plan)) {
        let store = || {
            create_directory(directory.as_ref(), 0o700)?;
            let mut draft = Draft::create(format!("{path}.new").into(), path.clone().into())?;
            draft.file.write_all(key.to_text().as_bytes())?;
            draft.commit()
        };
        store().with_context(|| {
            format!("cannot write {path}: give --dir a directory for the keys, or --save \"\" to keep none on disk")
        })?;
    }
    Ok(key)
}

/// Opens the data directory of a member. `path` may lie in the directory for snapshots, which only its owner may enter.
pub(super) fn open_data(plan: &Plan, path: &str) -> Result<DataDir> {
    if let Some(snapshots) = plan.snapshot_dir.as_ref().filter(|it| path.starts_with(*it)) {
        create_directory(snapshots.as_ref(), 0o700)
            .with_context(|| format!("--snapshot-dir {snapshots}"))?;
    }
    DataDir::open(path)
}

/// Prepares the data directory of a server that is alone. Returns `None` if the server is not.
fn prepare_alone(options: &Options, plan: &Plan, path: &str) -> Result<Option<Lone>> {
    let data = open_data(plan, path)?;
    reserve::open(data.path());
    let names = [NODE_DIR, STANDBY_DIR].map(|name| format!("{name}1"));
    let nodes = names.iter().map(|name| format!("{path}/{name}"));
    let nodes = nodes.filter(|path| Path::new(path).exists()).map(|path| DataDir::open(&path));
    let nodes = nodes.collect::<Result<Vec<_>>>()?;
    let ids = nodes.iter().map(DataDir::member_id).collect::<Result<Vec<_>>>()?;
    let table = data.read_table()?.unwrap_or_default();
    if names_others(&table, &ids)
        || data.is_in_group()?
        || table.epoch == 0 && !plan.join.is_empty()
    {
        // The users are the cluster's from now on, even if the server is alone again one day.
        Logins::default().write(&data.path().join(LOGINS_FILE))?;
        return Ok(None);
    }
    if table.epoch > 0 && plan.join.is_empty() {
        let stored = data.metadata()?.settings.remove("appendonly").map(|it| it.value);
        let has_log = options
            .flag("appendonly")
            .or(stored.as_deref())
            .is_some_and(|it| it.eq_ignore_ascii_case("yes"));
        let logs = u64::from(has_log) * u64::from(1 + options.replicas);
        deferred::begin_unless_room(
            path.as_ref(),
            START_BYTES + logs * persistence::LOG_ROOM_BYTES,
        );
    }
    prefer_own_files(options, &data, &nodes)?;

    let directories = plan
        .snapshot_dir
        .iter()
        .flat_map(|it| names.iter().map(move |name| Path::new(it).join(name)));
    let files =
        directories.flat_map(|it| [persistence::files(&it, false), persistence::files(&it, true)]);
    let files: Vec<PathBuf> = files.flatten().collect();
    // With nothing to lose, it joins like a new machine. Otherwise two such machines would stay two clusters.
    if !plan.join.is_empty()
        && data.metadata()?.users.is_none()
        && files.iter().all(|it| persistence::is_blank(it))
    {
        files.iter().try_for_each(|file| persistence::remove_file(file))?;
        nodes.iter().chain([&data]).try_for_each(DataDir::forget_cluster)?;
    }
    Ok(Some(Lone { table, nodes: ids }))
}

/// Removes the stored settings and users that the flags and files of a lone server replace.
fn prefer_own_files(options: &Options, data: &DataDir, nodes: &[DataDir]) -> Result<()> {
    let Some(file) = FILE.get() else { return Ok(()) };
    let content = &file.at_start;
    let is_given = |name: &str| {
        content.is_given(name) && find(name.as_bytes()).is_some_and(|param| !param.is_uniform())
    };
    let has = |name| options.flag(name).is_some_and(|value| !value.is_empty());
    let now = Logins {
        has_users: has("aclfile") || !content.users.is_empty(),
        has_password: has("requirepass") || has("requirepass-file"),
    };
    let record = file.logins_record.get_or_init(|| data.path().join(LOGINS_FILE));
    // A login that has been deleted from the files must not live on in the stored copy.
    let replaced = now.or(Logins::read(record)?);
    let forget = |metadata: &mut Metadata| {
        metadata.settings.retain(|name, _| !is_given(name));
        metadata.users.take_if(|users| {
            if replaced.has_password {
                users.set(crate::acl::DEFAULT, None);
            }
            replaced.has_users
        });
    };
    data.edit_metadata(forget, true)?;
    nodes.iter().try_for_each(|node| node.edit_metadata(forget, false))?;
    now.write(record)
}

/// Refuses a first start with a further standby if the default limit, which that lowers, would evict the keys.
fn check_room(options: &Options, directory: &str) -> Result<()> {
    let [node, standby] = [(NODE_DIR, 1), (STANDBY_DIR, options.replicas)]
        .map(|(name, number)| Path::new(directory).join(format!("{name}{number}")));
    if options.replicas == 0
        || options.flag("maxmemory").is_some()
        || standby.exists()
        || !node.exists()
    {
        return Ok(());
    }
    let limit = memory::default_for_keys(options).0;
    let maxdisk = options.flag("maxdisk").and_then(parse_size).unwrap_or(0);
    if let Some(found) = persistence::find(&node)?
        .filter(|it| it.file.summary.used_memory > limit + Tier::capacity_of(maxdisk))
    {
        bail!(Misuse(format!(
            "the keys take {}, but beside a standby the default --maxmemory is {}: give that flag, or --replicas {}",
            format_size(found.file.summary.used_memory),
            format_size(limit),
            options.replicas - 1
        )));
    }
    Ok(())
}

/// Refuses to start fewer nodes than have saved keys in `--snapshot-dir`.
fn check_nodes(directory: &str, count: u16, standbys: u16) -> Result<()> {
    let needed = last_saved(directory, STANDBY_DIR, standbys)?;
    if needed > standbys {
        bail!(Misuse(format!(
            "the keys in {directory}/{STANDBY_DIR}{needed} would be lost, as that standby has taken over from a node: \
             start with --replicas {}, `larder up` also with as many --nodes as before, or move the directory away",
            needed.div_ceil(count).min(STANDBYS_MAX)
        )));
    }
    let needed = last_saved(directory, NODE_DIR, count)?;
    if needed > count {
        bail!(Misuse(format!(
            "the keys in {directory}/node-{needed} would be lost, as `larder up` had more nodes: start with --nodes \
             {needed} in that command, and remove the last nodes with `larder cluster leave`; or move their directories \
             away"
        )));
    }
    Ok(())
}

/// Returns the highest number of a subdirectory with the final snapshot or the log of a primary, or `last` if that is higher.
fn last_saved(directory: &str, prefix: &str, mut last: u16) -> Result<u16> {
    for entry in Path::new(directory).read_dir().into_iter().flatten().flatten() {
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(prefix)?.parse().ok());
        if let Some(number) = number.filter(|&number| number > last)
            && match persistence::find(&entry.path())? {
                Some(found) => found.is_in_use() && !found.note.provenance.is_copy,
                None => persistence::inspect_final(&entry.path())?.is_some(),
            }
        {
            last = number;
        }
    }
    Ok(last)
}
