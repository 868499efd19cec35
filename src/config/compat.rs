//! The parameters that there were when their type was public.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

use crate::config::{Config, SETTINGS, Setting};

#[deprecated(
    note = "it lacks the newer parameters: use `config::find`, `Config::get` and `Config::set`"
)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Id {
    Maxmemory,
    MaxmemoryPolicy,
    MaxmemorySamples,
    LfuLogFactor,
    LfuDecayTime,
    Requirepass,
    ProtectedMode,
    Maxclients,
    Timeout,
    TcpKeepalive,
    TcpBacklog,
    Workers,
    WorkersMin,
    PollIntervalUs,
    Unixsocket,
    Unixsocketperm,
    Metrics,
    Join,
    ClusterKeyFile,
    ClusterAddr,
    ClusterAnnounce,
    DataDir,
    NodeAuth,
    BackendTimeoutMs,
    ConnectTimeoutMs,
    ProtoMaxBulkLen,
    ClientQueryBufferLimit,
    ClientOutputBufferLimit,
    MaxmemoryClients,
    PipelineMax,
    GatherMax,
    ForgetNodeAfter,
    DrainTimeout,
    ClusterMode,
    Databases,
    Port,
    Bind,
    IoThreads,
    ClusterEnabled,
    Loglevel,
    LatencyTrackingInfoPercentiles,
    Hz,
    HashMaxListpackEntries,
    HashMaxListpackValue,
    SetMaxIntsetEntries,
    ZsetMaxListpackEntries,
    ZsetMaxListpackValue,
    StreamNodeMaxBytes,
    StreamNodeMaxEntries,
    HllSparseMaxBytes,
    SlowlogLogSlowerThan,
    SlowlogMaxLen,
    LatencyMonitorThreshold,
    LatencyTracking,
    StatsSampleEvery,
    StatsCurve,
    StatsSeparator,
    EnableDebugCommand,
    BusyReplyThreshold,
    ScriptMemoryMax,
    NotifyKeyspaceEvents,
    TrackingTableMaxKeys,
}

fn setting(id: Id) -> Setting {
    SETTINGS[id as usize]
}

impl Config {
    #[deprecated(note = "use `get`")]
    pub fn number(&self, id: Id) -> u64 {
        self.number_of(setting(id))
    }

    #[deprecated(note = "use `get`")]
    pub fn is_on(&self, id: Id) -> bool {
        self.is_yes(setting(id))
    }

    #[deprecated(note = "use `get`")]
    pub fn text(&self, id: Id) -> String {
        self.text_of(setting(id))
    }

    #[deprecated(note = "use `set`")]
    pub fn set_number(&self, id: Id, value: u64) {
        self.set_number_of(setting(id), value);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_id_is_the_index_of_its_setting() {
        let (_, variants) = include_str!("compat.rs").split_once("pub enum Id {").unwrap();
        let ids = variants.split('}').next().unwrap().split_whitespace();
        let pairs: Vec<_> = ids.zip(super::SETTINGS).collect();
        assert_eq!(pairs.len(), super::Id::TrackingTableMaxKeys as usize + 1);
        pairs.iter().for_each(|(id, setting)| assert_eq!(*id, format!("{setting:?},")));
    }
}
