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

/// The reply to FT.INFO has the fields and the nesting that the tests of valkey-search expect.
#[test]
fn indexes_of_valkey_are_copied() {
    let array = |items: &[String]| format!("*{}\r\n{}", items.len(), items.concat());
    let words = |text: &str| Vec::from_iter(text.split(' ').map(|it| format!("+{it}\r\n")));
    let nested = move |text: &str, last: String| array(&[words(text), vec![last]].concat());
    let algorithm = array(&words("name HNSW m 24 ef_construction 400 ef_runtime 30"));
    let vector =
        "capacity 100 dimensions 2 distance_metric COSINE size 0 data_type FLOAT32 algorithm";
    let attributes = [
        nested(
            "identifier v attribute v user_indexed_memory 0 type VECTOR index",
            nested(vector, algorithm),
        ),
        array(&words(
            "identifier g attribute g user_indexed_memory 0 type TAG SEPARATOR , CASESENSITIVE 0 size 0",
        )),
        array(&words(
            "identifier t attribute t user_indexed_memory 0 type TEXT WITH_SUFFIX_TRIE 0 NO_STEM 1 WEIGHT 1",
        )),
    ];
    let prefixes = vec![array(&words("k"))];
    let definition =
        [words("key_type HASH prefixes"), prefixes, words("default_score 1 score_field ")];
    let info = [
        words("index_name i index_definition"),
        vec![array(&definition.concat())],
        words("attributes"),
        vec![array(&attributes)],
        words("num_docs 0 backfill_in_progress 0 state ready language english"),
    ];
    let info = array(&info.concat());
    let source = crate::util::backend(move |request| match request[0] {
        "FT._LIST" => "*1\r\n+i\r\n".to_owned(),
        "FT.INFO" => info.clone(),
        "INFO" => "+db0:keys=0\r\n".to_owned(),
        "SCAN" => "*2\r\n+0\r\n*0\r\n".to_owned(),
        "PING" | "CLIENT" => "+OK\r\n".to_owned(),
        _ => "-ERR unknown command\r\n".to_owned(),
    });
    let target = Server::lone(&[]);
    import(&["--scan", &format!("redis://{source}"), &target.addr], 0, &[]);
    let to = &mut target.conn();
    run(to, "HSET k1 v abcdefgh g One,two t words");
    let query =
        "FT.SEARCH i \"(@g:{one} words)=>[KNN 1 @v $v]\" PARAMS 2 v abcdefgh NOCONTENT DIALECT 2";
    assert_eq!(to.cmd(query).items()[1].text(), "k1");
}
