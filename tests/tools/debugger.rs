//! `redis-cli --ldb` promises that a script's writes are rolled back. There is no debugger, so it must not run.

use super::{on_both, redis_cli, run};
use crate::util::Value;

const SCRIPT: &str = "return redis.call('INCR', KEYS[1])";

#[test]
fn redis_cli_writes_nothing() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, SCRIPT).unwrap();
    on_both(|server| {
        for mode in ["--ldb", "--ldb-sync-mode"] {
            let args = [mode, "--eval", file.path().to_str().unwrap(), "k"];
            let output = run(&mut redis_cli(server, &args), b"");
            assert!(output.out.contains("the script was not run"), "{}{}", output.out, output.err);
            assert_eq!(server.conn().cmd("GET k"), Value::Null);
        }
    });
}

#[test]
fn only_the_next_script_of_the_connection_is_refused() {
    on_both(|server| {
        let (mut conn, eval) = (server.conn(), format!("EVAL \"{SCRIPT}\" 1 k"));
        let sha = conn.cmd(&format!("SCRIPT LOAD \"{SCRIPT}\"")).text();
        let (debug, evalsha) = ("SCRIPT DEBUG YES", format!("EVALSHA {sha} 1 k"));
        let cases: [(&[&str], i64); 6] = [
            (&[debug, "PING", &evalsha], 0),
            (&[debug, &eval, &eval], 1),
            (&[debug, "SCRIPT DEBUG NO", &eval], 1),
            (&[debug, "RESET", &eval], 1),
            (&[debug, "MULTI", &eval, "EXEC"], 0),
            (&["MULTI", debug, &eval, "EXEC"], 0),
        ];
        for (lines, runs) in cases {
            conn.cmd("SET k 0");
            let replies: Vec<_> = lines.iter().map(|line| conn.cmd(line)).collect();
            assert_eq!(conn.cmd("INCRBY k 0"), Value::Int(runs), "{lines:?}: {replies:?}");
        }
        conn.cmd(debug);
        assert_eq!(server.conn().cmd(&eval), Value::Int(1));
    });
}
