//! Finds the member that a user means by an address, such as `localhost:5000` for `127.0.0.1:5000`.

use crate::cluster::Overview;
use crate::config::{canonical, port_of};
use anyhow::{Result, bail};
use std::collections::BTreeSet;
use std::net::ToSocketAddrs;

/// Returns the address under which the cluster knows the member at `name`. An id, or an address that leads to no member,
/// stays as it is, for the server to judge.
pub(crate) fn announced(overview: &Overview, name: &str) -> Result<String> {
    let Some(port) = port_of(name) else { return Ok(name.to_owned()) };
    let mut known: BTreeSet<&str> = overview.nodes.iter().map(|(node, _)| &*node.address).collect();
    if let Some(status) = &overview.status {
        known.extend(status.members.iter().map(|member| &*member.address));
        let voters = status.group.iter().flat_map(|group| &group.voters);
        known.extend(voters.map(|voter| &*voter.address));
    }
    known.retain(|address| port_of(address) == Some(port));
    if known.is_empty() || known.iter().any(|address| address.eq_ignore_ascii_case(name)) {
        return Ok(name.to_owned());
    }
    let wanted = resolve(name);
    known.retain(|address| !wanted.is_empty() && !wanted.is_disjoint(&resolve(address)));
    if known.len() > 1 {
        bail!("{name} leads to several members: name one of {}", Vec::from_iter(known).join(", "));
    }
    Ok(known.pop_first().unwrap_or(name).to_owned())
}

fn resolve(address: &str) -> BTreeSet<String> {
    address.to_socket_addrs().into_iter().flatten().map(canonical).collect()
}
