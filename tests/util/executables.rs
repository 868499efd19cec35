//! Scripts and libraries that tests make. They are kept in `target/`, since `TMPDIR` may forbid to execute files.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Has `write` make a file, and returns its path. Tests that use the same name must write the same content.
pub fn executable(name: &str, write: impl FnOnce(&Path)) -> PathBuf {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR"));
    std::fs::create_dir_all(directory).unwrap();
    let drafts = tempfile::tempdir_in(directory).unwrap();
    let (draft, path) = (drafts.path().join(name), directory.join(name));
    write(&draft);
    // Other tests may be using the file, so it is replaced at once.
    std::fs::rename(draft, &path).unwrap();
    path
}

/// Compiles a C file, given by its path below `tests/`, into a library for `LD_PRELOAD`.
pub fn preload_library(source: &str) -> PathBuf {
    executable(&format!("{}.so", source.replace('/', "-")), |library| {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(source);
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-o"]).arg(library).arg(source).arg("-ldl");
        let built = cc.output().unwrap();
        assert!(built.status.success(), "{built:?}");
    })
}
