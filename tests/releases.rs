//! What the releases have promised still holds. `tests/releases/record.py` has recorded their names and files.

mod data;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

const RELEASES: [&str; 6] = ["d6fd660", "2e322a75", "6f48ed63", "e5724694", "00f9b40f", "4e9ffba0"];

fn recorded(path: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/releases").join(path)
}

/// Returns each name of a list with its kind.
fn names(list: &str) -> BTreeSet<(&str, &str)> {
    let lines = list.lines().map(|line| line.split_once(": ").unwrap());
    lines.flat_map(|(kind, names)| names.split(' ').map(move |name| (kind, name))).collect()
}

#[test]
fn flags_variables_commands_parameters_and_statistics_keep_their_names() {
    let mut record = Command::new(recorded("record.py"));
    let output = record.args(["names", env!("CARGO_BIN_EXE_larder")]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let today = names(str::from_utf8(&output.stdout).unwrap());
    for release in RELEASES {
        let list = std::fs::read_to_string(recorded(release).join("names.txt")).unwrap();
        let promised = names(&list);
        assert!(promised.len() > 1000, "the list of {release} is incomplete");
        let gone: Vec<_> = promised.difference(&today).collect();
        assert!(gone.is_empty(), "{release} had {gone:?}");
    }
}
