//! SENTINEL's discovery commands, by which clients find a coordinator that serves.
//!
//! All coordinators serve the same keys, so they need not agree on a master: each names itself, and the others as
//! Sentinels. A client that gets an answer has thus reached its master already. A coordinator that does not serve names
//! none, and the client asks the next one.

use super::Context;
use crate::cluster::{MemberState, Role, now_ms};
use crate::config::{Id, Setting, port_of};
use crate::resp::{Args, Error, Reply};
use crate::state::Server;
use std::net::SocketAddr;

const SENTINEL_MASTER_NAME: Setting = Setting::named("sentinel-master-name");

/// Begins like the error of Redis, by which tools tell that a server is no Sentinel.
const DISABLED: Error = Error::new(
    "ERR unknown command 'SENTINEL': only coordinators with a sentinel-master-name answer it",
);
const NO_SUCH_MASTER: Error = Error::new("ERR No such master with that name");

/// A coordinator, as the client reaches it.
struct Instance {
    id: String,
    host: String,
    port: u16,
}

impl Instance {
    fn at(id: String, address: &str) -> Option<Self> {
        let host = address.rsplit_once(':')?.0.trim_matches(['[', ']']).to_owned();
        Some(Instance { id, host, port: port_of(address)? })
    }

    fn describe(&self, reply: &mut Reply<'_>, name: &[u8], more: &[(&str, &str)]) {
        let port = self.port.to_string();
        let fields = [("ip", &*self.host), ("port", &*port), ("runid", &*self.id)];
        reply.map(1 + fields.len() + more.len());
        reply.bulk(b"name");
        reply.bulk(name);
        for (field, value) in fields.iter().chain(more) {
            reply.bulk(field.as_bytes());
            reply.bulk(value.as_bytes());
        }
    }
}

/// What this coordinator tells one client.
struct Discovery {
    names: String,
    own: Instance,
    /// The other coordinators that are up.
    others: Vec<Instance>,
    /// Why this one does not serve.
    problem: Option<String>,
}

impl Discovery {
    fn of(cx: &Context<'_, '_>) -> Result<Self, Error> {
        let (server, cluster) = (cx.server, cx.server.cluster_handle());
        let names = server.config.text_of(SENTINEL_MASTER_NAME);
        if server.store.is_some() || names.trim().is_empty() {
            return Err(DISABLED);
        }
        // A client of the Unix socket gets the address for TCP.
        let local: Option<SocketAddr> = cx.session.client.laddr.parse().ok();
        let local = local.or(server.addr()).ok_or(DISABLED)?;
        let announced = Some(server.config.text(Id::ClusterAnnounce)).filter(|at| !at.is_empty());
        let address = announced.unwrap_or_else(|| crate::net::reachable(&local));
        let id = cluster.map_or_else(|| server.run_id.clone(), |one| one.id.to_string());
        let mut own = Instance::at(id, &address).ok_or(DISABLED)?;
        let mut others = other_coordinators(server);
        let known = cluster.and_then(|cluster| port_of(&cluster.address)).unwrap_or(own.port);
        if differ_in_tls(server, known, local.port()) {
            // Members announce only one port. If it is the same as here, so presumably is the other one.
            others.retain(|other| other.port == known);
            others.iter_mut().chain([&mut own]).for_each(|one| one.port = local.port());
        }
        let problem = match cluster.map(|cluster| cluster.service_report()) {
            _ if server.is_stopping() => Some("this coordinator is stopping".to_owned()),
            Some(service) if !service.serving => Some(service.problem),
            _ if server.metadata.is_in_doubt() => Some("the authority is not heard".to_owned()),
            _ => None,
        };
        Ok(Discovery { names, own, others, problem })
    }

    /// The same for a request whose argument must be a name of the master.
    fn named(cx: &Context<'_, '_>, args: Args<'_>) -> Result<Self, Error> {
        Some(Self::of(cx)?).filter(|found| found.has_name(args.at(2))).ok_or(NO_SUCH_MASTER)
    }

    fn has_name(&self, name: &[u8]) -> bool {
        self.names.split_whitespace().any(|own| own.as_bytes() == name)
    }

    fn describe_master(&self, reply: &mut Reply<'_>, name: &[u8]) {
        let others = self.others.len().to_string();
        let fields = [
            ("flags", if self.problem.is_some() { "s_down,master" } else { "master" }),
            ("role-reported", "master"),
            ("config-epoch", "0"),
            ("num-slaves", "0"),
            ("num-other-sentinels", &*others),
            ("quorum", "1"),
        ];
        self.own.describe(reply, name, &fields);
    }
}

fn other_coordinators(server: &Server) -> Vec<Instance> {
    let Some(cluster) = server.cluster_handle() else { return Vec::new() };
    let view = cluster.view();
    let age_ms = now_ms().saturating_sub(view.at_ms);
    let members = view.status.iter().flat_map(|status| status.aged(age_ms, cluster.id).members);
    members
        .filter(|one| one.role != Role::Node && one.state == MemberState::Up)
        .filter(|one| one.id != cluster.id)
        .filter_map(|one| Instance::at(one.id.to_string(), &one.address))
        .collect()
}

/// Returns whether the server listens both with and without TLS, and just one of two ports is that with TLS.
fn differ_in_tls(server: &Server, one: u16, other: u16) -> bool {
    let tls = server.config.tls_port();
    server.config.number(Id::Port) != 0 && (one == tls) != (other == tls)
}

pub(super) fn master_address(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let found = Discovery::of(cx)?;
    if found.has_name(args.at(2)) && found.problem.is_none() {
        reply.array(2);
        reply.bulk(found.own.host.as_bytes());
        reply.bulk(found.own.port.to_string().as_bytes());
    } else {
        reply.null_array();
    }
    Ok(())
}

/// Fails if this coordinator does not serve: node-redis asks the next one after an error, but not after `s_down`.
pub(super) fn master(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let found = Discovery::named(cx, args)?;
    if let Some(problem) = &found.problem {
        return Err(Error::from(format!("MASTERDOWN {problem}")));
    }
    found.describe_master(reply, args.at(2));
    Ok(())
}

/// Does not fail then: with redis-py, it is the other way round.
pub(super) fn masters(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let found = Discovery::of(cx)?;
    reply.array(found.names.split_whitespace().count());
    for name in found.names.split_whitespace() {
        found.describe_master(reply, name.as_bytes());
    }
    Ok(())
}

pub(super) fn myid(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.bulk(Discovery::of(cx)?.own.id.as_bytes());
    Ok(())
}

pub(super) fn replicas(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    Discovery::named(cx, args)?;
    reply.array(0);
    Ok(())
}

pub(super) fn sentinels(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let found = Discovery::named(cx, args)?;
    reply.array(found.others.len());
    for other in &found.others {
        other.describe(reply, other.id.as_bytes(), &[("flags", "sentinel")]);
    }
    Ok(())
}
