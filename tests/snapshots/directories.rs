//! The directories that a server creates.

use crate::util::{Server, free_addr, larder};
use std::process::Command;

#[test]
fn each_new_directory_is_synced_into_its_parent() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path().canonicalize().unwrap();
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/snapshots/syncs.c");
    let mut cc = Command::new("cc");
    assert!(
        cc.args(["-shared", "-fPIC", "-o", "syncs.so", source, "-ldl"])
            .current_dir(&home)
            .status()
            .unwrap()
            .success()
    );
    for (top, args) in [
        ("a", &["node", &free_addr(), "--snapshot-dir", "a/b/c"][..]),
        ("d", &["up", "--port", "0", "--snapshot-dir", "d/b/c"]),
        ("e", &["up", "--port", "0", "--data-dir", "e/b/c"]),
    ] {
        let (mut command, notes) = (larder(args), home.join(format!("{top}.syncs")));
        command
            .current_dir(&home)
            .env("LD_PRELOAD", home.join("syncs.so"))
            .env("TEST_SYNCS", &notes);
        let _server = Server::spawn_command(command);
        let synced = std::fs::read_to_string(notes).unwrap_or_default();
        for parent in [home.clone(), home.join(top), home.join(top).join("b")] {
            assert!(synced.lines().any(|path| parent == *path), "{parent:?} in {synced}");
        }
    }
}
