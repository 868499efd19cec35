//! Commands on large values: those that fail change nothing, and time advances behind those that are slow.

use crate::util::{Server, Value, ok, request};

#[test]
fn a_key_that_is_renamed_stays_whatever_the_limit() {
    let node = Server::node(&["--maxmemory", "20mb", "--maxmemory-policy", "noeviction"]);
    let mut conn = node.conn();
    let value = vec![b'x'; 3 << 20];
    assert_eq!(conn.args(&[b"SET", b"a", &value]), ok());
    assert_eq!(conn.cmd("CONFIG SET maxmemory 2mb"), ok());
    assert_eq!(conn.cmd("RENAME a b"), ok());
    assert_eq!(conn.cmd("STRLEN b"), Value::Int(3 << 20));
    assert_eq!(conn.cmd("RENAMENX b c"), Value::Int(1));
    assert_eq!(conn.cmd("STRLEN c"), Value::Int(3 << 20));
    assert_eq!(conn.cmd("EXISTS a b"), Value::Int(0));
    // Commands that need memory are refused, and change nothing.
    for refused in ["COPY c d", "APPEND c x", "SETRANGE c 4000000 x", "SETBIT c 90000000 1"] {
        let reply = conn.cmd(refused);
        assert!(matches!(&reply, Value::Error(text) if text.starts_with("OOM")), "{reply:?}");
    }
    assert_eq!(conn.cmd("STRLEN c"), Value::Int(3 << 20));
    assert_eq!(conn.cmd("EXISTS d"), Value::Int(0));
    assert_eq!(conn.cmd("GETDEL c"), Value::Bulk(value));
}

#[test]
fn a_command_behind_a_slow_one_sees_the_time_after_it() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    assert_eq!(conn.cmd("SETRANGE large 50000000 x"), Value::Int(50_000_001));
    let mut requests = request(&[b"SET", b"k", b"v", b"PX", b"4"]);
    // Even on a fast machine, counting the bits of a gigabyte takes longer than that.
    (0..20).for_each(|_| requests.extend(request(&[b"BITCOUNT", b"large"])));
    requests.extend(request(&[b"EXISTS", b"k"]));
    requests.extend(request(&[b"GET", b"k"]));
    conn.send_raw(&requests);
    assert_eq!(conn.read(), ok());
    (0..20).for_each(|_| assert_eq!(conn.read(), Value::Int(4)));
    assert_eq!((conn.read(), conn.read()), (Value::Int(0), Value::Null));
}
