//! HOTKEYS.

use crate::util::{Conn, Server, Value, ok, wait_for};

fn report(conn: &mut Conn) -> Value {
    conn.cmd("HOTKEYS GET").items()[0].clone()
}

fn ranking(report: &Value, name: &str) -> Vec<(String, i64)> {
    let pairs = report.field(name).unwrap().pairs();
    pairs.iter().map(|(key, amount)| (key.text(), amount.int())).collect()
}

fn finds_the_costly_keys(conn: &mut Conn) {
    assert_eq!([conn.cmd("HOTKEYS GET"), conn.cmd("HOTKEYS STOP")], [Value::Null, Value::Null]);
    conn.cmd("SET before v");
    assert_eq!(conn.cmd("HOTKEYS START METRICS 2 CPU NET COUNT 3"), ok());
    assert!(conn.cmd("HOTKEYS START METRICS 1 CPU").text().contains("already in progress"));
    assert!(conn.cmd("HOTKEYS RESET").text().contains("stop tracking first"));
    // More keys than there are counters.
    for number in 0..1500 {
        conn.cmd(&format!("GET cold{number}"));
        conn.cmd(&format!(
            "SET {} {}",
            ["a", "b", "c"][number % 3],
            "x".repeat(100 << (number % 3))
        ));
    }
    conn.cmd("EVAL \"for i = 1, 100000 do redis.call('EXISTS', KEYS[1]) end\" 1 slow");
    assert_eq!(report(conn).field("tracking-active"), Some(Value::Int(1)));
    assert_eq!(conn.cmd("HOTKEYS STOP"), ok());
    conn.cmd(&format!("SET after {}", "x".repeat(500_000)));

    let report = report(conn);
    assert_eq!(report.pairs().len(), 12, "{report:?}");
    assert_eq!(report.field("tracking-active"), Some(Value::Int(0)));
    // As in Redis, a SET of 400 bytes takes 428, and its reply 5.
    let expected =
        [("c", 433), ("b", 233), ("a", 133)].map(|(key, each)| (key.to_owned(), 500 * each));
    assert_eq!(ranking(&report, "by-net-bytes"), expected);
    let by_time = ranking(&report, "by-cpu-time-us");
    assert!(by_time.len() == 3 && by_time.iter().any(|(key, _)| key == "slow"), "{by_time:?}");
    assert!(report.field("total-net-bytes").unwrap().int() > 500 * 799);
    assert_eq!([conn.cmd("HOTKEYS RESET"), conn.cmd("HOTKEYS GET")], [ok(), Value::Null]);
}

#[test]
fn it_ranks_the_keys_of_all_nodes() {
    finds_the_costly_keys(&mut Server::node(&[]).conn());
    finds_the_costly_keys(&mut Server::lone(&[]).conn());
    finds_the_costly_keys(&mut Server::up(&[]).conn3());
}

#[test]
fn a_recording_ends_after_its_duration() {
    let server = Server::lone(&[]);
    let conn = &mut server.conn();
    assert!(conn.cmd("HOTKEYS HELP").items().len() >= 10);
    for (options, error) in [
        ("COUNT 5", "METRICS parameter is required"),
        ("METRICS 2 CPU", "does not match"),
        ("METRICS 2 NET net", "NET defined more than once"),
        ("METRICS 1 NET COUNT 65", "between 1 and 64"),
        ("METRICS 1 NET SAMPLE 0", "must be positive"),
        ("METRICS 1 NET SLOTS 1 5", "all slots"),
    ] {
        assert!(conn.cmd(&format!("HOTKEYS START {options}")).text().contains(error), "{options}");
    }
    assert_eq!(conn.cmd("HOTKEYS START METRICS 1 NET DURATION 1 SAMPLE 2"), ok());
    wait_for("the end", || report(conn).field("tracking-active") == Some(Value::Int(0)));
    conn.cmd("GET late");
    let report = report(conn);
    assert_eq!(report.field("collection-duration-ms"), Some(Value::Int(1000)));
    assert_eq!((ranking(&report, "by-net-bytes"), report.field("by-cpu-time-us")), (vec![], None));
}
