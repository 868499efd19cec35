//! Rules that the compiler does not check: a description at the top of each file, and a test case for each command.

mod names;
mod rooms;
mod syntax;

use larder::command::{COMMANDS, entries};
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the source files below a directory, with their paths from the root.
fn sources(directory: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut pending = vec![root().join(directory)];
    while let Some(directory) = pending.pop() {
        let Ok(entries) = std::fs::read_dir(&directory) else {
            continue;
        };
        for entry in entries {
            let path = entry.unwrap().path();
            let name = path.strip_prefix(root()).unwrap().to_str().unwrap().to_owned();
            if path.is_dir() {
                pending.push(path);
            } else if is_program(&path) || name.starts_with("tests/conformance/") {
                // Skip files that are not text.
                if let Ok(text) = std::fs::read_to_string(&path) {
                    found.push((name, text));
                }
            }
        }
    }
    found.sort();
    found
}

fn is_program(path: &Path) -> bool {
    let extension = path.extension().and_then(|extension| extension.to_str());
    matches!(extension, None | Some("rs" | "py" | "sh" | "tcl" | "toml"))
}

fn all_sources() -> Vec<(String, String)> {
    ["src", "tests", "benchmarks", ".ci"].into_iter().flat_map(sources).collect()
}

/// Fails with a list of all complaints.
fn report(complaints: &[String]) {
    assert!(complaints.is_empty(), "{} complaints:\n{}", complaints.len(), complaints.join("\n"));
}

#[test]
fn files_say_what_they_are_for() {
    let complaints: Vec<String> = all_sources()
        .into_iter()
        .filter(|(name, text)| name.ends_with(".rs") && !text.starts_with("//!"))
        .map(|(name, _)| format!("{name} does not start with //!"))
        .collect();
    report(&complaints);
}

#[test]
fn nothing_is_left_over() {
    // The markers are split, so that this file does not match.
    let markers = [["TO", "DO"], ["FIX", "ME"], ["todo", "!("], ["unimplemented", "!("]];
    let mut complaints = Vec::new();
    for (name, text) in all_sources() {
        for (number, line) in text.lines().enumerate() {
            for marker in markers.map(|parts| parts.concat()) {
                if line.contains(&marker) {
                    complaints.push(format!("{name}:{}: {marker}", number + 1));
                }
            }
        }
    }
    report(&complaints);
}

#[test]
fn every_command_has_a_case() {
    let text: String =
        sources("tests/commands").into_iter().map(|(_, text)| text.to_uppercase()).collect();
    // The name must be the first word of a string: `"GET"` or `"GET {p}a"`.
    let has_case =
        |name: &str| ['"', ' '].iter().any(|end| text.contains(&format!("\"{name}{end}")));
    let mut complaints = Vec::new();
    for command in COMMANDS {
        let name = command.name.to_uppercase();
        let subcommands =
            command.subcommands.iter().map(|sub| format!("{name} {}", sub.name.to_uppercase()));
        for name in std::iter::once(name.clone()).chain(subcommands) {
            if !has_case(&name) {
                complaints.push(format!("no case in tests/commands/ begins with \"{name}"));
            }
        }
    }
    report(&complaints);
}

#[test]
fn every_command_has_a_row_in_the_benchmark() {
    let path = "benchmarks/suites/commands.txt";
    let text = std::fs::read_to_string(root().join(path)).unwrap();
    let requests = text.lines().filter(|line| !line.starts_with('#')).flat_map(|line| {
        match line.strip_prefix("- ").and_then(|it| it.split_once(": ")) {
            Some((untimed, _reason)) => untimed.split(", ").map(|it| (it, false)).collect(),
            None => Vec::from_iter(line.split("; ").map(|it| (it, true))),
        }
    });
    let requests = Vec::from_iter(requests);
    let has_row = |name: &str| {
        let begins = |long: &str, short: &str| format!("{long} ").starts_with(&format!("{short} "));
        requests
            .iter()
            .any(|&(it, is_timed)| if is_timed { begins(it, name) } else { begins(name, it) })
    };
    let commands = entries().iter().filter(|it| it.subcommands == 0 && it.spec.name != "help");
    let names = commands.map(|it| it.full_name.replace('|', " ").to_uppercase());
    report(&Vec::from_iter(names.filter(|it| !has_row(it)).map(|it| format!("{path} lacks {it}"))));
}

#[test]
fn the_changelog_names_this_version() {
    let text = std::fs::read_to_string(root().join("CHANGELOG.md")).expect("CHANGELOG.md is there");
    assert!(text.contains(env!("CARGO_PKG_VERSION")), "CHANGELOG.md names this version");
}
