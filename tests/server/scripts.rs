//! A script cannot tell on which thread or machine it runs.

use super::types::run;
use super::*;
use std::collections::BTreeSet;

/// Returns the `numkeys` and keys of 600 scripts: some run at each node, and some at a coordinator.
fn places() -> impl Iterator<Item = String> {
    (0..600).map(|at| match at % 3 {
        0 => format!("1 key:{at}"),
        1 => format!("4 a:{at} b:{at} c:{at} d:{at}"),
        _ => "0".to_owned(),
    })
}

fn assert_no_state(conns: &mut [Conn]) {
    const SET: &str = "math.randomseed(7) cjson.encode_number_precision(3) \
        return math.random(1000) .. ' ' .. math.random(1000) .. ' ' .. cjson.encode(1/3)";
    const READ: &str = "return {math.random(1,1e9), cjson.encode(1/3)}";
    let register = |name, body| format!("redis.register_function('{name}', function() {body} end)");
    let library = format!("#!lua name=l\n{} {}", register("set", SET), register("read", READ));
    assert_eq!(conns[0].args(&[b"FUNCTION", b"LOAD", library.as_bytes()]).text(), "l");
    let evals = [SET, READ].map(|script| format!("EVAL \"{script}\""));
    for [set, read] in [evals, ["FCALL set", "FCALL read"].map(str::to_owned)] {
        let mut numbers = BTreeSet::new();
        for (at, keys) in places().enumerate() {
            let conn = &mut conns[at % conns.len()];
            if at % 5 == 0 {
                assert_eq!(conn.cmd(&format!("{set} {keys}")).text(), "267 683 0.333");
            }
            let reply = conn.cmd(&format!("{read} {keys}"));
            numbers.insert(reply.items()[0].int());
            assert_eq!(reply.items()[1].text(), "0.33333333333333", "{read} {keys}");
        }
        // One run in 5,000 draws a number twice by chance.
        assert!(numbers.len() >= 599, "{read}: {} different numbers", numbers.len());
    }
}

#[test]
fn two_workers_share_no_numbers_and_keep_no_settings() {
    let server = Server::lone(&["--workers", "2", "--workers-min", "2"]);
    assert_no_state(&mut [(); 4].map(|()| server.conn()));
}

#[test]
fn each_start_has_other_numbers() {
    let draw = || Server::lone(&[]).conn().cmd("EVAL \"return math.random(1,1e9)\" 0").int();
    assert_ne!(draw(), draw());
}

#[test]
fn three_servers_share_no_numbers_and_keep_no_settings() {
    let site = Site::new();
    let servers = site.three("");
    assert_no_state(&mut [0, 1, 2, 0].map(|at| servers[at].conn()));
}

#[test]
fn three_servers_kill_a_script_as_soon_as_they_are_busy() {
    let site = Site::new();
    let servers = site.three("");
    let [mut runner, mut other] = [0, 1].map(|at| servers[at].conn());
    run(&mut other, "CONFIG SET busy-reply-threshold 410");
    let keys: String = (0..30).map(|key| format!(" key:{key}")).collect();
    for kill in ["SCRIPT KILL", "FUNCTION KILL"] {
        runner.send(&format!("EVAL \"while true do end\" 30{keys}"));
        wait_for("BUSY", || matches!(other.cmd("GET key:0"), Value::Error(_)));
        let reply = other.cmd(kill).text();
        if kill == "FUNCTION KILL" {
            assert!(reply.starts_with("BUSY") && !reply.contains("to the node"), "{reply}");
            run(&mut other, "SCRIPT KILL");
        } else {
            assert_eq!(reply, "OK");
        }
        assert!(runner.read().text().starts_with("ERR Script killed"));
        wait_for("the key", || other.cmd("GET key:0") == Value::Null);
    }
}
