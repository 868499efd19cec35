//! Single copies of a running server.

use super::contents::{assert_equal, fill};
use super::{import, redis, run, url};
use crate::util::Server;

#[test]
fn snapshots_come_with_a_length_or_a_mark() {
    let (source, target) = (redis(&[]), Server::node(&[]));
    fill(&mut source.conn());
    for is_diskless in ["yes", "no"] {
        run(&mut source.conn(), &format!("CONFIG SET repl-diskless-sync {is_diskless}"));
        import(&[&url(&source), &target.addr], 0, &["Imported 21 keys"]);
        assert_equal(&mut source.conn(), &mut target.conn());
        run(&mut target.conn(), "FLUSHALL");
    }
}

#[test]
fn scan_is_offered_where_psync_is_refused() {
    let (source, target) = (redis(&["--rename-command", "PSYNC", ""]), Server::up(&[]));
    let (from, to, url) = (&mut source.conn(), &mut target.conn(), url(&source));
    fill(from);
    run(from, "DEBUG POPULATE 300");
    import(
        &[&url, &target.addr, "--follow"],
        1,
        &["refuses PSYNC", "--scan", "Nothing was imported"],
    );
    import(&[&url, &target.addr, "--scan"], 0, &["Imported 321 keys"]);
    assert_equal(from, to);

    run(from, "ACL SETUSER default -info -pexpiretime -function");
    run(to, "FLUSHALL");
    import(&[&url, &target.addr, "--scan"], 0, &["Imported 321 keys", "Functions are not copied"]);
    assert!(to.cmd("EXPIRETIME ttl").int().abs_diff(4_102_444_800) < 60);
}

#[test]
fn both_ends_have_their_own_passwords() {
    let (source, target) =
        (redis(&["--requirepass", "from"]), Server::node(&["--requirepass", "to"]));
    run(&mut source.conn(), "AUTH from; SET k v; ACL SETUSER copier on >few +psync +replconf");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "few\r\n").unwrap();
    let from = |login: &str| format!("redis://{login}{}", source.addr);
    let to = format!("redis://:to@{}", target.addr);
    import(&[&from(":from@"), &target.addr], 1, &[&target.addr, "--password"]);
    import(&[&from(""), &to], 1, &[&source.addr, "--source-password-file"]);
    import(&[&from(":wrong@"), &to], 1, &["the source", "WRONGPASS"]);
    import(&[&(from(":from@") + "/2"), &to], 2, &["all databases"]);
    import(&[&from(":from@"), &target.addr, "-a", "to", "--scan"], 0, &["Imported 1 key "]);
    let path = file.path().to_str().unwrap();
    import(
        &[&from("copier@"), &to, "--merge", "--source-password-file", path],
        0,
        &["Imported 1 key "],
    );
}
