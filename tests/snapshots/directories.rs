//! The directories that a server creates.

use crate::util::{Server, free_addr, larder, preload_library};

#[test]
fn each_new_directory_is_synced_into_its_parent() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path().canonicalize().unwrap();
    let library = preload_library("snapshots/syncs.c");
    for (top, args) in [
        ("a", &["node", &free_addr(), "--snapshot-dir", "a/b/c"][..]),
        ("d", &["up", "--port", "0", "--snapshot-dir", "d/b/c"]),
        ("e", &["up", "--port", "0", "--data-dir", "e/b/c"]),
    ] {
        let (mut command, notes) = (larder(args), home.join(format!("{top}.syncs")));
        command.current_dir(&home).env("LD_PRELOAD", &library).env("TEST_SYNCS", &notes);
        let _server = Server::spawn_command(command);
        let synced = std::fs::read_to_string(notes).unwrap_or_default();
        for parent in [home.clone(), home.join(top), home.join(top).join("b")] {
            assert!(synced.lines().any(|path| parent == *path), "{parent:?} in {synced}");
        }
    }
}
