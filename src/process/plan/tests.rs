//! Plans as a table: flags in, members out.

use super::*;
use crate::config::find;

/// `flags` are words of the form `name=value`.
fn plan(preset: Preset, flags: &str) -> Result<Plan> {
    let nodes = preset.has_several_members().into();
    let mut options = Options { preset, port: 7000, nodes, ..Options::default() };
    let config = Config::default();
    for (name, value) in flags.split_whitespace().filter_map(|word| word.split_once('=')) {
        match name {
            "port" => options.port = value.parse().unwrap(),
            "replicas" => options.replicas = value.parse().unwrap(),
            "fixed" => options.is_fixed = true,
            "unixsocket" => options.is_unix_only = true,
            _ => config.set(find(name.as_bytes()).unwrap(), value).unwrap(),
        }
        options.flags.insert(name.to_owned(), value.to_owned());
    }
    Plan::new(&options, &config)
}

/// Returns the directory of a member, and its ports for requests, heartbeats and metrics.
fn describe(member: &Member) -> String {
    let requests = match &member.requests {
        Requests::OfClients { addr, tls_port: 0 } => addr.clone(),
        Requests::OfClients { addr, tls_port } => format!("{addr}/{tls_port}"),
        Requests::OfMembers(addr) => addr.to_string(),
    };
    let control = match member.control {
        Control::At(addr) => addr.to_string(),
        Control::Following => "following".to_owned(),
        Control::Anywhere => "any".to_owned(),
    };
    let words = [member.within("."), requests, control].into_iter().chain(member.metrics.clone());
    words.collect::<Vec<_>>().join(" ").replace("127.0.0.1:", "")
}

#[test]
fn members_get_their_ports_and_directories() {
    for (preset, flags, members) in [
        (Preset::Server, "", ". 7000 17000, ./node-1 18000 20000"),
        (Preset::Server, "port=60000", ". 60000 0, ./node-1 0 0"),
        (Preset::Server, "port=0 tls-port=8000", ". 0/8000 18000, ./node-1 19000 21000"),
        (
            Preset::Server,
            "replicas=1 metrics=127.0.0.1:9000",
            ". 7000 17000 9000, ./node-1 18000 20000 10000, ./standby-1 19000 21000 11000",
        ),
        (
            Preset::Server,
            "port=0 unixsocket=s",
            ". 0 127.255.255.0:0, ./node-1 127.255.255.1:0 127.255.255.3:0",
        ),
        (Preset::Up, "replicas=1", ". 7000 any, ./node-1 7001 any, ./standby-1 7002 any"),
        (Preset::Up, "port=0 tls-port=8000", ". 0/8000 any, ./node-1 0/8001 any"),
        (Preset::Up, "fixed=yes", "./node-1 7001 any, . 7000 any"),
        (Preset::Node, "cluster-key-file=key", ". 7000 following"),
        (Preset::Coordinator, "cluster-key-file=key cluster-addr=127.0.0.1:9", ". 7000 9"),
    ] {
        let planned: Vec<_> = plan(preset, flags).unwrap().members.iter().map(describe).collect();
        assert_eq!(planned.join(", "), members, "{preset:?} {flags}");
    }
}

#[test]
fn only_a_server_without_cluster_flags_may_take_other_ports() {
    assert!(plan(Preset::Server, "replicas=1").unwrap().has_optional_ports);
    for flags in ["join=127.0.0.2", "cluster-key-file=key", "cluster-addr=127.0.0.1:9"] {
        assert!(!plan(Preset::Server, flags).unwrap().has_optional_ports, "{flags}");
    }
}

#[test]
fn contradictions_are_refused() {
    for (preset, flags, text) in [
        (Preset::Server, "standby=yes", "--replicas 1"),
        (Preset::Server, "tls-cluster=yes", "needs --tls-port"),
        (Preset::Server, "metrics=127.0.0.1:65000", "not enough"),
        (Preset::Up, "tls-port=7001", "7000 to 7001"),
        (Preset::Up, "fixed=yes replicas=1", "remove --fixed"),
        (Preset::Node, "join=127.0.0.1:9", "needs the key"),
        (Preset::Node, "data-dir=data", "is for members"),
        (Preset::Coordinator, "", "has no nodes"),
    ] {
        let error = plan(preset, flags).err().unwrap();
        assert!(error.is::<Misuse>() && error.to_string().contains(text), "{flags}: {error}");
    }
}
