//! Text from clients cannot forge a line of the log, or act on the terminal that shows it.

use crate::tools::run;
use crate::util::{Server, Value, free_addr, larder, ok};

const TEXT: &str = "é\nF\r\u{1b}\u{9b}\u{2028}\u{202e}";

#[track_caller]
fn assert_harmless(text: &str) {
    assert!(!text.contains(['\r', '\u{1b}', '\u{9b}', '\u{2028}', '\u{202e}']), "{text:?}");
}

/// Returns the line that a script writes to a log in this format.
fn logged(format: &str) -> String {
    let addr = free_addr();
    let mut node = Server::program(larder(&["node", &addr, "--log-format", format]), &addr);
    let script = b"redis.log(redis.LOG_WARNING, KEYS[1])";
    assert_eq!(node.conn().args(&[b"EVAL", script, b"1", TEXT.as_bytes()]), Value::Null);
    node.kill();
    let log = node.last_words();
    assert_harmless(&log);
    log.lines().find(|line| line.contains("script: ")).unwrap().to_owned()
}

#[test]
fn the_log_has_one_line_for_each_event() {
    let line = logged("text");
    assert!(line.ends_with(r"script: é\nF\r\x1b\u{9b}\u{2028}\u{202e}"), "{line}");
    let event: serde_json::Value = serde_json::from_str(&logged("json")).unwrap();
    assert_eq!(event["message"], format!("script: {TEXT}"));
}

#[test]
fn statistics_show_keys_with_escapes() {
    let node = Server::node(&["--stats-sample-every", "1"]);
    let mut conn = node.conn();
    for _ in 0..100 {
        assert_eq!(conn.args(&[b"SET", format!("{TEXT}:1").as_bytes(), b"v"]), ok());
    }
    for view in [&[][..], &["--by", "prefix"], &["--json"]] {
        assert_harmless(&run(larder(&["stats", &node.addr]).args(view), b"").out);
    }
    let report = conn.cmd("LARDER STATS JSON").text();
    assert!(report.contains(r"\\xe2\\x80\\xa8\\xe2\\x80\\xae"), "{report}");
}
