//! Checks the order of the modules, using the `use` lines and paths in `src`: no module depends on one above it, and
//! there are no circular dependencies. Tests and test-only code are ignored.

use super::syntax::{Kind, Source};
use super::{report, root, sources};
use std::collections::{BTreeMap, BTreeSet};

/// The top-level modules. Each depends only on those after it. `src/lib.rs` lists the same order.
const ROOMS: &[&str] = &[
    "cli",
    "process",
    "tools",
    "client",
    "metrics",
    "membership",
    "migration",
    "replication",
    "node",
    "coordinator",
    "server",
    "persistence",
    "command",
    "inspect",
    "state",
    "cluster",
    "journal",
    "search",
    "report",
    "stats",
    "config",
    "acl",
    "spec",
    "logging",
    "dump",
    "script",
    "resp",
    "store",
    "disk",
    "extensions",
    "collections",
    "net",
    "filesystem",
    "feature",
    "task",
    "slot",
    "glob",
    "short",
];

/// The layers of the coordinator, in the same way.
const LAYERS: [&str; 6] = ["commands", "transaction", "router", "link", "plan", "backend"];

/// Folders whose files implement one type together, and so may need each other.
const ONE_TYPE: [&str; 3] = ["collections::stream", "collections::zset", "server::connection"];

/// Folders that only group files by feature. Their files count as children of the module above.
const FEATURES: [&str; 8] = [
    "state::auth",
    "state::clients",
    "state::durability",
    "state::transactions",
    "store::compression",
    "store::eviction",
    "store::journal",
    "store::tier",
];

/// The path of a module from the root.
type Name = Vec<String>;

/// A path that a module refers to.
struct Mention {
    path: Name,
    kind: Kind,
}

struct Module {
    mentions: Vec<Mention>,
    /// Names outside of `use` lines.
    words: BTreeSet<String>,
}

/// Returns the path from the root for a path in a module, if it begins with a module.
fn absolute(module: &Name, path: &[String], modules: &BTreeSet<Name>) -> Option<Name> {
    let mut base = module.clone();
    let mut rest = path;
    match path.first()?.as_str() {
        "crate" => {
            base.clear();
            rest = &path[1..];
        }
        "self" => rest = &path[1..],
        "super" => {
            while rest.first().is_some_and(|name| name == "super") {
                base.pop()?;
                rest = &rest[1..];
            }
        }
        child => {
            let child = [module.as_slice(), &[child.to_owned()]].concat();
            modules.contains(&child).then_some(())?;
        }
    }
    base.extend(rest.iter().filter(|name| *name != "self").cloned());
    Some(base)
}

/// Returns the modules of `src` that are not only for tests.
fn product() -> BTreeMap<Name, Source> {
    let parse = |(file, text): (String, String)| {
        let path = file.strip_prefix("src/")?.strip_suffix(".rs")?;
        Some((path.split('/').map(str::to_owned).collect(), Source::parse(&text)))
    };
    let mut all: BTreeMap<Name, Source> = sources("src").into_iter().filter_map(parse).collect();
    let of_tests = |(name, source): (&Name, &Source)| -> Vec<Name> {
        source
            .test_modules
            .iter()
            .map(|child| [name.as_slice(), std::slice::from_ref(child)].concat())
            .collect()
    };
    let test_only: Vec<Name> = all.iter().flat_map(of_tests).collect();
    all.retain(|name, _| !test_only.iter().any(|module| name.starts_with(module)));
    all
}

/// Returns those that have a place in the order, with the paths that they refer to.
fn modules() -> BTreeMap<Name, Module> {
    let mut all = product();
    all.retain(|name, _| !["lib", "main"].contains(&&*name[0]));
    let names: BTreeSet<Name> = all.keys().cloned().collect();
    let module = |(name, source): (Name, Source)| {
        let mention = |(path, kind): &(Name, Kind)| {
            Some(Mention { path: absolute(&name, path, &names)?, kind: *kind })
        };
        let mentions = source.paths.iter().filter_map(mention).collect();
        (name, Module { mentions, words: source.words })
    };
    all.into_iter().map(module).collect()
}

/// Returns the module that a path refers to, following re-exports.
fn resolve(path: &[String], modules: &BTreeMap<Name, Module>, depth: usize) -> Name {
    let known = (0..=path.len()).rev().find(|&length| modules.contains_key(&path[..length]));
    let length = known.unwrap_or(0);
    let module = modules.get(&path[..length]);
    let next = module.and_then(|module| {
        let named = path.get(length)?;
        module.mentions.iter().find(|mention| {
            let is_named = mention.path.last() == Some(named) && mention.kind != Kind::Inline;
            is_named && mention.path[..] != path[..=length]
        })
    });
    match next {
        Some(mention) if depth < 8 => {
            let whole = [&mention.path[..], &path[length + 1..]].concat();
            resolve(&whole, modules, depth + 1)
        }
        _ => path[..length].to_vec(),
    }
}

/// Returns all dependencies as pairs of modules.
fn dependencies() -> BTreeSet<(Name, Name)> {
    let modules = modules();
    let mut found = BTreeSet::new();
    for (name, module) in &modules {
        for Mention { path, kind } in &module.mentions {
            let target = resolve(path, &modules, 0);
            // A parent that only re-exports a name does not depend on it.
            let is_used = path.last().is_some_and(|last| module.words.contains(last));
            let is_handed_on = *kind == Kind::Export && !is_used && target.starts_with(name);
            if target != *name && !target.is_empty() && !is_handed_on {
                found.insert((ungrouped(name), ungrouped(&target)));
            }
        }
    }
    assert!(found.len() > 300, "only {} dependencies were found", found.len());
    found
}

fn ungrouped(name: &Name) -> Name {
    let is_grouped = name.len() > 2 && FEATURES.contains(&name[..2].join("::").as_str());
    if is_grouped { [&name[..1], &name[2..]].concat() } else { name.clone() }
}

type Graph = BTreeMap<String, BTreeSet<String>>;

/// Returns the dependencies between modules of one level. `short` returns the name of a module on that level.
fn graph(all: &BTreeSet<(Name, Name)>, short: impl Fn(&Name) -> Option<String>) -> Graph {
    let mut graph = Graph::new();
    for (from, to) in all {
        if let (Some(from), Some(to)) = (short(from), short(to))
            && from != to
        {
            graph.entry(from).or_default().insert(to);
        }
    }
    graph
}

/// Returns a path of dependencies from one module to another.
fn way(graph: &Graph, from: &str, to: &str) -> Option<Vec<String>> {
    let mut before: BTreeMap<String, String> = BTreeMap::new();
    let mut pending = std::collections::VecDeque::from([from.to_owned()]);
    while let Some(module) = pending.pop_front() {
        for next in graph.get(&module).into_iter().flatten() {
            if before.contains_key(next) || next == from {
                continue;
            }
            before.insert(next.clone(), module.clone());
            if next == to {
                let mut way = vec![to.to_owned()];
                while let Some(module) = before.get(&way[way.len() - 1]) {
                    way.push(module.clone());
                }
                way.reverse();
                return Some(way);
            }
            pending.push_back(next.clone());
        }
    }
    None
}

/// Returns the circles of a graph.
fn circles(graph: &Graph) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut told = BTreeSet::new();
    for (from, to) in graph.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to))) {
        if let Some(way) = way(graph, to, from) {
            let members: BTreeSet<String> = way.iter().cloned().collect();
            if told.insert(members) {
                complaints.push(format!("circle: {from} -> {}", way.join(" -> ")));
            }
        }
    }
    complaints
}

/// Returns the dependencies between the children of a module.
fn siblings(all: &BTreeSet<(Name, Name)>, parent: &[String]) -> Graph {
    graph(all, |name| name.strip_prefix(parent)?.first().cloned())
}

/// Returns the dependencies that go against an order.
fn upward(graph: &Graph, order: &[&str]) -> Vec<String> {
    let mut complaints = Vec::new();
    for (from, to) in graph.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to))) {
        let place = |name: &str| order.iter().position(|room| *room == name);
        match (place(from), place(to)) {
            (Some(above), Some(below)) if above < below => {}
            (Some(_), Some(_)) => {
                complaints.push(format!("{from} depends on {to}, which is above it"))
            }
            _ => complaints.push(format!("{from} or {to} is not in {order:?}")),
        }
    }
    complaints
}

#[test]
fn modules_depend_on_what_is_below_them() {
    let all = dependencies();
    let mut complaints = upward(&graph(&all, |name| name.first().cloned()), ROOMS);
    complaints.extend(upward(&siblings(&all, &["coordinator".to_owned()]), &LAYERS));
    // Within a module, `coordinator` stands for `coordinator.rs`, and `coordinator::plan` for `coordinator/plan.rs` with
    // everything below it.
    for &room in ROOMS {
        let short =
            |name: &Name| (name.first()? == room).then(|| name[..name.len().min(2)].join("::"));
        complaints.extend(circles(&graph(&all, short)));
    }
    // One level further down, files may extend the types of their parent, but not need each other.
    for parent in all.iter().filter_map(|(from, _)| from.get(..2)).collect::<BTreeSet<_>>() {
        let name = parent.join("::");
        if !ONE_TYPE.contains(&name.as_str()) {
            let found = circles(&siblings(&all, parent)).into_iter();
            complaints.extend(found.map(|circle| format!("{name}: {circle}")));
        }
    }
    report(&complaints);
}

#[test]
fn lib_rs_lists_the_modules_in_their_order() {
    let text = std::fs::read_to_string(root().join("src/lib.rs")).unwrap();
    let start = text.find("# Modules, from top to bottom").expect("lib.rs lists the modules");
    let section = text[start..].split("//! # ").next().unwrap_or_default();
    let mut listed = Vec::new();
    for line in section.lines().filter(|line| line.starts_with("//! - ")) {
        // The names before the colon, in backquotes.
        let names = line.split(": ").next().unwrap_or_default().split('`').skip(1).step_by(2);
        listed.extend(names.map(str::to_owned));
    }
    assert_eq!(listed, ROOMS, "src/lib.rs lists the modules in the order of ROOMS");
}
