//! The sections that the statistics had when their type was public.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

use crate::report::{
    Ages, BigKey, Cache, ClusterReport, CommandReport, Curve, Form, HotKey, Latency, NodeReport,
    NodeStatistics, Prefixes, ReportingServer, Statistics, Traffic, TypeReport,
};
use crate::resp::Reply;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[deprecated(note = "it lacks the newer sections: read `LARDER STATS JSON`")]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Report {
    pub server: ReportingServer,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterReport>,
    pub traffic: Traffic,
    pub cache: Cache,
    pub commands: Vec<CommandReport>,
    pub latency: Latency,
    pub errors: BTreeMap<String, u64>,
    pub prefixes: Prefixes,
    pub types: Vec<TypeReport>,
    pub ages: Ages,
    pub curve: Curve,
    pub hot_keys: Vec<HotKey>,
    pub big_keys: Vec<BigKey>,
    pub nodes: Vec<NodeReport>,
}

#[deprecated(note = "only a coordinator needs it")]
pub struct NodeAnswer {
    pub addr: String,
    pub up: bool,
    pub down_s: u64,
    pub problem: String,
    pub report: Option<Report>,
}

/// Converts both ways between the two types, by the fields that they have in common.
macro_rules! common_sections {
    ($($field:ident),*) => {
        pub(crate) fn view(all: Statistics) -> Report {
            Report { $($field: all.$field),* }
        }

        fn current(report: Report) -> Statistics {
            Statistics { $($field: report.$field,)* ..Statistics::default() }
        }
    };
}

common_sections!(
    server, cluster, traffic, cache, commands, latency, errors, prefixes, types, ages, curve,
    hot_keys, big_keys, nodes
);

impl Report {
    pub fn of_cluster(own: Report, nodes: Vec<NodeAnswer>) -> Self {
        let node = |NodeAnswer { addr, up, down_s, problem, report }| NodeStatistics {
            addr,
            up,
            down_s,
            problem,
            report: report.map(current),
        };
        view(Statistics::of_cluster(current(own), nodes.into_iter().map(node).collect()))
    }
}

impl Form {
    #[deprecated(note = "read `LARDER STATS`")]
    pub fn write(&self, report: &Report, reply: &mut Reply<'_>) {
        self.write_sections(report, reply);
    }
}
