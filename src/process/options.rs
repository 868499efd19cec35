//! What the user has asked a process to be: the result of its flags, variables and configuration file.

use crate::config::{DEFAULT_HOST, Misuse, join_address, split_addresses};
use anyhow::{Context, Result, bail};
use std::collections::BTreeMap;

/// The command that starts a process.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Preset {
    #[default]
    Server,
    Up,
    Node,
    Coordinator,
}

impl Preset {
    /// Returns whether the process has both a coordinator and nodes.
    pub(crate) fn has_several_members(self) -> bool {
        matches!(self, Preset::Server | Preset::Up)
    }
}

#[derive(Clone, Default)]
pub(crate) struct Options {
    pub(crate) preset: Preset,
    /// The argument ADDR of a node or coordinator.
    pub(crate) addr: Option<String>,
    /// The first argument of a coordinator whose flags give its address. It counts as one of its nodes.
    pub(crate) first_node: Option<String>,
    pub(crate) port: u16,
    /// The nodes beside the coordinator of `server` or `up`, without standbys.
    pub(crate) nodes: u16,
    /// The standbys for each of these nodes.
    pub(crate) replicas: u16,
    /// The process was started as `redis-server` or `valkey-server`.
    pub(crate) is_redis_server: bool,
    /// `up --fixed`.
    pub(crate) is_fixed: bool,
    /// `coordinator --authority`.
    pub(crate) is_authority: bool,
    /// `port 0` turns TCP off, instead of picking a free port.
    pub(crate) is_unix_only: bool,
    /// The address for metrics if no parameter names one.
    pub(crate) default_metrics: Option<String>,
    /// The parameters and other textual flags that have a value, by name. Several values are separated by spaces.
    pub(crate) flags: BTreeMap<String, String>,
}

impl Options {
    pub(crate) fn flag(&self, name: &str) -> Option<&str> {
        self.flags.get(name).map(String::as_str)
    }

    /// Returns the address that clients connect to.
    pub(super) fn own_addr(&self) -> Result<String> {
        self.addr.clone().map_or_else(|| self.with_port(self.port), Ok)
    }

    /// Returns the address of a port on the host that the flags name.
    pub(super) fn with_port(&self, port: u16) -> Result<String> {
        match self.flag("bind") {
            Some(host) => join_address(host, port).context("--bind"),
            None => join_address(self.flag("host").unwrap_or(DEFAULT_HOST), port).context("--host"),
        }
    }

    /// Returns how errors refer to the place where the address was given.
    pub(super) fn address_flag(&self) -> &'static str {
        match crate::config::file::with_path() {
            Some((file, _)) if !file.at_start.overridden.contains("port") => {
                crate::config::file::ADDRESS
            }
            _ if self.addr.is_some() => "ADDR, the first argument",
            _ => "--port or --bind",
        }
    }

    /// Returns the fixed list of a coordinator; empty for a member of a cluster.
    pub(super) fn listed_nodes(&self) -> Result<Vec<String>> {
        let first = self.first_node.as_deref();
        let lists = first.into_iter().chain(self.flag("nodes"));
        let nodes: Vec<String> = lists.flat_map(split_addresses).collect();
        // `--join` alone passes, although it needs a key: a later check reports that.
        let is_member = self.flag("cluster-key-file").or(self.flag("join")).is_some();
        if nodes.is_empty() && !is_member {
            let text = "the coordinator has no nodes: give their addresses (larder coordinator ADDR NODE...), or \
                        --cluster-key-file FILE to make it a cluster member";
            bail!(Misuse(text.to_owned()));
        }
        if let Some(first) = first.filter(|_| is_member || self.is_authority) {
            bail!(Misuse(format!(
                "with --port or --bind, {first} counts as a node, but a cluster member has no list of nodes: leave out \
                 one or the other"
            )));
        }
        Ok(nodes)
    }
}
