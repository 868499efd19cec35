//! The requests for an RDB file. `tests/export.rs` checks the files.

use crate::util::{Server, Value, ok};

#[test]
fn requests_are_checked() {
    for server in [Server::node(&[]), Server::up(&["--fixed"])] {
        for mut conn in [server.conn(), server.conn3()] {
            for (before, line, error) in [
                ("REPLCONF listening-port 1 capa psync2", "SYNC", "sends no changes"),
                ("REPLCONF rdb-only 1", "SYNC", "capa eof"),
                ("REPLCONF capa eof", "PSYNC ? -1", "sends no changes"),
                ("REPLCONF rdb-only 0", "SYNC", "sends no changes"),
                ("REPLCONF", "REPLCONF capa", "syntax error"),
                ("REPLCONF", "REPLCONF x y", "Unrecognized REPLCONF option: x"),
                (
                    "REPLCONF",
                    "REPLCONF rdb-filter-only x",
                    "Unrecognized rdb-filter-only option: x",
                ),
                ("REPLCONF", "LARDER EXPORT x", "syntax error"),
                ("REPLCONF", "EVAL \"return redis.call('SYNC')\" 0", "not allowed from script"),
                ("MULTI", "LARDER EXPORT", "not allowed inside a transaction"),
            ] {
                assert_eq!(conn.cmd(before), ok());
                let reply = conn.cmd(line);
                assert!(
                    matches!(&reply, Value::Error(text) if text.contains(error)),
                    "{line}: {reply:?}"
                );
            }
            // Earlier requests are in the file, later ones are not executed.
            conn.send_raw(b"DISCARD\r\nSET k v\r\nLARDER EXPORT\r\nDEL k\r\n");
            assert_eq!([conn.read(), conn.read()], [ok(), ok()]);
            let mut replies = std::iter::repeat_with(|| conn.read());
            let last =
                replies.find(|reply| !matches!(reply, Value::Bulk(_) | Value::Int(_))).unwrap();
            assert!(last.text().starts_with("{\"keys\":1,"), "{last:?}");
            assert!(conn.closed());
            assert_eq!(server.conn().cmd("DEL k").int(), 1);
        }
    }
}
