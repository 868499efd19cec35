//! Checks the order of the modules, using the `use` lines and paths in `src`: no module depends on one above it, and
//! there are no circular dependencies. Tests and test-only code are ignored.

use super::{report, root, sources};
use std::collections::{BTreeMap, BTreeSet};

/// The top-level modules. Each depends only on those after it. `src/lib.rs` lists the same order.
const ROOMS: [&str; 32] = [
    "cli",
    "start",
    "client",
    "metrics",
    "membership",
    "replication",
    "node",
    "coordinator",
    "server",
    "snapshot",
    "command",
    "inspect",
    "state",
    "cluster",
    "journal",
    "report",
    "stats",
    "config_file",
    "config",
    "acl",
    "spec",
    "logging",
    "dump",
    "script",
    "resp",
    "store",
    "collections",
    "net",
    "durable",
    "slot",
    "glob",
    "short",
];

/// The layers of the coordinator, in the same way.
const LAYERS: [&str; 6] = ["commands", "transaction", "router", "link", "plan", "backend"];

/// Folders whose files implement one type together, and so may need each other.
const ONE_TYPE: [&str; 3] = ["collections::stream", "collections::zset", "server::connection"];

/// A source text as names, `::` and single characters, without comments, literals and test-only code.
type Tokens = Vec<String>;

/// Skips a literal or comment that begins at `at`. Returns its end.
fn skip(text: &[char], at: usize) -> Option<usize> {
    let next = |behind: usize| text.get(at + behind).copied().unwrap_or(' ');
    let closing = |from: usize, end: char| {
        let mut at = from;
        while at < text.len() && text[at] != end {
            at += if text[at] == '\\' { 2 } else { 1 };
        }
        at + 1
    };
    match (text[at], next(1)) {
        ('/', '/') => Some((at..text.len()).find(|&end| text[end] == '\n').unwrap_or(text.len())),
        ('/', '*') => {
            let end = (at + 2..text.len()).find(|&end| text[end - 1] == '*' && text[end] == '/');
            Some(end.map_or(text.len(), |end| end + 1))
        }
        ('"', _) => Some(closing(at + 1, '"')),
        // A lifetime has no second quote.
        ('\'', '\\') => Some(closing(at + 1, '\'')),
        ('\'', _) if next(2) == '\'' => Some(at + 3),
        ('r', '"' | '#') => {
            let hashes = text[at + 1..].iter().take_while(|&&c| c == '#').count();
            if next(1 + hashes) != '"' {
                return None;
            }
            let is_end = |end: &usize| {
                text[*end] == '"' && text[end + 1..].iter().take(hashes).all(|&c| c == '#')
            };
            let end = (at + hashes + 2..text.len()).find(is_end);
            Some(end.map_or(text.len(), |end| end + 1 + hashes))
        }
        _ => None,
    }
}

fn tokens(text: &str) -> Tokens {
    let text: Vec<char> = text.chars().collect();
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    let (mut found, mut at) = (Tokens::new(), 0);
    while at < text.len() {
        let follows_name = at > 0 && is_name(text[at - 1]);
        if let Some(end) = skip(&text, at).filter(|_| !(follows_name && text[at] == 'r')) {
            at = end;
        } else if is_name(text[at]) {
            let end = (at..text.len()).find(|&end| !is_name(text[end])).unwrap_or(text.len());
            // `r"` and `br"` begin literals.
            found.push(text[at..end].iter().collect());
            at = end;
        } else if text[at] == ':' && text.get(at + 1) == Some(&':') {
            found.push("::".to_owned());
            at += 2;
        } else {
            if !text[at].is_whitespace() {
                found.push(text[at].to_string());
            }
            at += 1;
        }
    }
    found
}

/// Returns the end of the item that begins at `at`.
fn item_end(tokens: &[String], at: usize) -> usize {
    let is_use = tokens[at..].iter().take(6).any(|token| token == "use");
    let mut depth = 0i32;
    for (end, token) in tokens.iter().enumerate().skip(at) {
        match token.as_str() {
            "{" | "(" | "[" => depth += 1,
            "}" | ")" | "]" => depth -= 1,
            _ => {}
        }
        let is_end = match token.as_str() {
            ";" | "," => depth == 0,
            "}" => depth == 0 && !is_use,
            _ => false,
        };
        if is_end || depth < 0 {
            return end + 1;
        }
    }
    tokens.len()
}

/// Removes test-only code. Also returns the names of test-only modules.
fn without_tests(all: Tokens) -> (Tokens, Vec<String>) {
    let (mut kept, mut modules, mut at) = (Tokens::new(), Vec::new(), 0);
    while at < all.len() {
        let starts =
            |words: &[&str]| all[at..].iter().zip(words).all(|(token, word)| token == word);
        let of_tests = starts(&["#", "[", "cfg", "(", "test", ")", "]"])
            || starts(&["#", "[", "cfg", "(", "any", "(", "test", ","]);
        if !of_tests {
            kept.push(all[at].clone());
            at += 1;
            continue;
        }
        // Skip all attributes, then the item itself.
        while all[at] == "#" {
            at += (at..all.len()).find(|&end| all[end] == "]").map_or(1, |end| end - at + 1);
        }
        let end = item_end(&all, at);
        if let Some(name) = (at..end).find(|&at| all[at] == "mod").and_then(|at| all.get(at + 1)) {
            modules.push(name.clone());
        }
        at = end;
    }
    (kept, modules)
}

/// Returns the paths of a `use`, without renames, and the position after it.
fn use_paths(tokens: &[String], mut at: usize, prefix: &[String]) -> (Vec<Vec<String>>, usize) {
    let (mut path, mut found) = (prefix.to_vec(), Vec::new());
    while at < tokens.len() {
        match tokens[at].as_str() {
            "{" => {
                at += 1;
                while at < tokens.len() && !matches!(tokens[at].as_str(), "}" | ";") {
                    let (paths, end) = use_paths(tokens, at, &path);
                    found.extend(paths);
                    let has_more = tokens.get(end).is_some_and(|token| token == ",");
                    at = if has_more { end + 1 } else { end };
                }
                return (found, at + 1);
            }
            "as" => at += 1,
            "::" | "*" => {}
            "," | "}" | ";" => break,
            name => path.push(name.to_owned()),
        }
        at += 1;
    }
    (vec![path], at)
}

/// The path of a module from the root.
type Name = Vec<String>;

/// How a module refers to another one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// In an expression or a type.
    Inline,
    /// By a `use`.
    Import,
    /// By a `pub use`. The module may not use the name otherwise.
    Export,
}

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

/// Returns all modules of `src`, with the paths that they refer to.
fn modules() -> BTreeMap<Name, Module> {
    let mut texts = BTreeMap::new();
    let mut test_only: Vec<Name> = Vec::new();
    for (file, text) in sources("src") {
        let Some(path) = file.strip_prefix("src/").and_then(|name| name.strip_suffix(".rs")) else {
            continue;
        };
        let name: Name = match path {
            "lib" | "main" | "deprecated" => continue,
            path => path.split('/').map(str::to_owned).collect(),
        };
        let (kept, of_tests) = without_tests(tokens(&text));
        test_only.extend(of_tests.into_iter().map(|child| [name.as_slice(), &[child]].concat()));
        texts.insert(name, kept);
    }
    texts.retain(|name, _| !test_only.iter().any(|module| name.starts_with(module)));
    let names: BTreeSet<Name> = texts.keys().cloned().collect();
    texts.into_iter().map(|(name, tokens)| (name.clone(), module(&name, &tokens, &names))).collect()
}

fn module(name: &Name, tokens: &[String], names: &BTreeSet<Name>) -> Module {
    let mut module = Module { mentions: Vec::new(), words: BTreeSet::new() };
    let mut mention = |path: &[String], kind| {
        if let Some(path) = absolute(name, path, names) {
            module.mentions.push(Mention { path, kind });
        }
    };
    let mut at = 0;
    while at < tokens.len() {
        // Skip `use<'a>`, which lists the lifetimes that a type captures.
        if tokens[at] == "use" && tokens.get(at + 1).is_some_and(|token| token != "<") {
            // `pub use` and `pub(crate) use`.
            let is_export = at > 0 && matches!(tokens[at - 1].as_str(), "pub" | ")");
            let (paths, end) = use_paths(tokens, at + 1, &[]);
            let kind = if is_export { Kind::Export } else { Kind::Import };
            paths.iter().for_each(|path| mention(path, kind));
            at = end;
            continue;
        }
        let mut end = at;
        while tokens.get(end + 1).is_some_and(|token| token == "::") && end + 2 < tokens.len() {
            end += 2;
        }
        let path: Vec<String> = tokens[at..=end].iter().step_by(2).cloned().collect();
        // Skip `pub(in path)`, which only defines visibility.
        let is_scope = at > 1 && tokens[at - 1] == "in" && tokens[at - 2] == "(";
        if path.len() > 1 && !is_scope {
            mention(&path, Kind::Inline);
        }
        module.words.extend(path);
        at = end + 1;
    }
    module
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
                found.insert((name.clone(), target));
            }
        }
    }
    assert!(found.len() > 300, "only {} dependencies were found", found.len());
    found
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
    let mut complaints = upward(&graph(&all, |name| name.first().cloned()), &ROOMS);
    complaints.extend(upward(&siblings(&all, &["coordinator".to_owned()]), &LAYERS));
    // Within a module, `coordinator` stands for `coordinator.rs`, and `coordinator::plan` for `coordinator/plan.rs` with
    // everything below it.
    for room in ROOMS {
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

/// Tests how source texts are parsed.
#[test]
fn sources_are_understood() {
    let text = "use crate::a::{b::C, d as e, self}; // use crate::no;\n fn f<'x>() -> char { '\"' }\n\
                #[cfg(test)]\nmod tests { use crate::never; }\n#[cfg(test)] use x::{y};\n\
                fn g() { crate::h::i(r#\"crate::j\"#); \"crate::k\" }";
    let (kept, modules) = without_tests(tokens(text));
    assert_eq!(modules, ["tests"]);
    let name: Name = vec!["m".to_owned()];
    let paths: Vec<String> = module(&name, &kept, &BTreeSet::new())
        .mentions
        .iter()
        .map(|mention| mention.path.join("::"))
        .collect();
    assert_eq!(paths, ["a::b::C", "a::d", "a", "h::i"]);
}
