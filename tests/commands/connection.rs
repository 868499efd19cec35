//! Cases of commands on the connection itself: PING, ECHO, QUIT, RESET, HELLO, AUTH, SELECT.

use super::{Cx, NOT_INT, Value, bulk, cases};

cases!(run_shared: ping_echo, quit, reset, hello, hello_errors, auth_without_password, password,
    password_hello, unknown, quoted_arguments, select);

fn ping_echo(cx: &mut Cx) {
    cx.expect("PING", super::simple("PONG"));
    cx.bulk("PING hello", "hello");
    cx.bulk("ping \"a\\r\\nb\"", "a\r\nb");
    cx.bulk("ECHO hello", "hello");
    cx.bulk("ECHO \"\"", "");
    cx.arity("ping", &["PING a b"]);
    cx.arity("echo", &["ECHO", "ECHO a b"]);
}

/// An error quotes an argument up to its first NUL.
fn quoted_arguments(cx: &mut Cx) {
    for (line, error) in [
        ("HELLO 2 ARG", "ERR Syntax error in HELLO option 'a'"),
        ("CLIENT LIST TYPE ARG", "ERR Unknown client type 'a'"),
        ("CONFIG SET ARG 1", "ERR Unknown option or number of arguments for CONFIG SET - 'a'"),
        ("EXPIRE {p}a 1 ARG", "ERR Unsupported option a"),
        ("FUNCTION LIST ARG", "ERR Unknown argument a"),
        ("XPENDING {p}a ARG", "NOGROUP No such key '{p}a' or consumer group 'a'"),
    ] {
        cx.error(&line.replace("ARG", r#""a\x00b""#), &cx.key(error));
    }
}

fn quit(cx: &mut Cx) {
    let mut conn = cx.connect();
    conn.send_raw(b"PING\r\nQUIT\r\nPING\r\n");
    let replies = [conn.read(), conn.read()];
    let want = [super::simple("PONG"), super::simple("OK")];
    cx.check(replies == want && conn.closed(), "QUIT closes, the rest is discarded", replies);
    let mut conn = cx.connect();
    let reply = conn.cmd("QUIT whatever arguments");
    cx.check(reply == super::simple("OK") && conn.closed(), "QUIT x", reply);
}

fn reset(cx: &mut Cx) {
    cx.ok("SELECT 4");
    cx.ok("SET {p}a 1");
    cx.ok("CLIENT SETNAME {p}");
    cx.ok("MULTI");
    cx.expect("GET {p}a", super::simple("QUEUED"));
    cx.expect("RESET", super::simple("RESET"));
    // After RESET, the connection uses RESP2 and database 0, and is not in a transaction.
    cx.proto = 2;
    cx.nil("GET {p}a");
    cx.nil("CLIENT GETNAME");
    cx.error("EXEC", "ERR EXEC without MULTI");
    cx.ok("WATCH {p}a");
    cx.ok("SET {p}a 2");
    cx.expect("RESET", super::simple("RESET"));
    cx.ok("MULTI");
    cx.expect("GET {p}a", super::simple("QUEUED"));
    cx.expect("EXEC", Value::Array(vec![bulk("2")]));
    cx.arity("reset", &["RESET x"]);
}

fn hello(cx: &mut Cx) {
    let mut conn = cx.server.conn();
    for (line, proto) in
        [("HELLO", 2), ("HELLO 3", 3), ("hello", 3), ("HELLO 2", 2), ("HELLO 3", 3)]
    {
        let reply = conn.cmd(line);
        let is_map = matches!((&reply, proto), (Value::Map(_), 3) | (Value::Array(_), 2));
        cx.check(is_map, line, &reply);
        let names: Vec<String> = reply.pairs().iter().map(|(name, _)| name.text()).collect();
        let order = ["server", "version", "proto", "id", "mode", "role", "modules"];
        cx.check(names == order, line, &names);
        let version = if super::oracle() { "7.0.15" } else { "7.4.0" };
        for (name, want) in [
            ("server", bulk("redis")),
            ("version", bulk(version)),
            ("proto", Value::Int(proto)),
            ("mode", bulk("standalone")),
            ("role", bulk("master")),
            ("modules", Value::Array(Vec::new())),
        ] {
            let got = reply.field(name);
            cx.check(got.as_ref() == Some(&want), name, got.as_ref());
        }
        let id = conn.cmd("CLIENT ID");
        cx.check(reply.field("id") == Some(id.clone()), "HELLO's id is CLIENT ID", id);
        let null = conn.cmd(&cx.key("GET {p}nosuch"));
        cx.check(null == Value::Null, "null", null);
    }
    let reply = conn.cmd(&cx.key("HELLO 2 SETNAME {p}x"));
    cx.check(reply.field("proto") == Some(Value::Int(2)), "HELLO 2 SETNAME", reply);
    let name = conn.cmd("CLIENT GETNAME");
    cx.check(name == bulk(&cx.key("{p}x")), "the name of HELLO SETNAME", name);
    let reply = conn.cmd("HELLO 3 AUTH default whatever SETNAME y");
    cx.check(reply.field("proto") == Some(Value::Int(3)), "HELLO 3 AUTH SETNAME", reply);
}

fn hello_errors(cx: &mut Cx) {
    cx.errors(
        "NOPROTO unsupported protocol version",
        &["HELLO 4", "HELLO 1", "HELLO 0", "HELLO -1", "HELLO 4 FOO"],
    );
    cx.errors(
        "ERR Protocol version is not an integer or out of range",
        &["HELLO abc", "HELLO 3.0", "HELLO \"\"", "HELLO AUTH default x"],
    );
    for (line, option) in [
        ("HELLO 3 FOO", "FOO"),
        ("HELLO 3 AUTH", "AUTH"),
        ("HELLO 3 AUTH default", "AUTH"),
        ("HELLO 3 setname", "setname"),
        ("HELLO 3 SETNAME a b", "b"),
    ] {
        cx.error(line, &format!("ERR Syntax error in HELLO option '{option}'"));
    }
    cx.error(
        "HELLO 3 SETNAME \"a b\"",
        "ERR Client names cannot contain spaces, newlines or special characters.",
    );
    cx.error("HELLO 3 AUTH nobody x", WRONGPASS);
    // None of these requests has changed the protocol.
    cx.expect("DEBUG PROTOCOL true", Value::Bool(true));
}

const WRONGPASS: &str = "WRONGPASS invalid username-password pair or user is disabled.";

fn auth_without_password(cx: &mut Cx) {
    cx.error(
        "AUTH x",
        "ERR AUTH <password> called without any password configured for the default user. Are \
         you sure your configuration is correct?",
    );
    cx.ok("AUTH default whatever");
    cx.error("AUTH nobody x", WRONGPASS);
    cx.error("AUTH a b c", super::SYNTAX);
    cx.arity("auth", &["AUTH"]);
}

const NOAUTH: &str = "NOAUTH Authentication required.";

fn password(cx: &mut Cx) {
    if cx.proto == 3 {
        return;
    }
    let target = cx.fresh(&["--requirepass", "secret word"]);
    let mut conn = target.server().conn();
    let error = |text: &str| Value::Error(text.to_owned());
    let table = [
        ("PING", error(NOAUTH)),
        ("GET a", error(NOAUTH)),
        // Commands are checked for existence and arity before authentication is required.
        ("GET", error("ERR wrong number of arguments for 'get' command")),
        ("NOSUCH", error("ERR unknown command 'NOSUCH', with args beginning with: ")),
        ("MULTI", error(NOAUTH)),
        ("CLIENT ID", error(NOAUTH)),
        ("COMMAND COUNT", error(NOAUTH)),
        ("INFO", error(NOAUTH)),
        ("AUTH wrong", error(WRONGPASS)),
        ("AUTH \"\"", error(WRONGPASS)),
        ("AUTH default wrong", error(WRONGPASS)),
        ("AUTH nobody \"secret word\"", error(WRONGPASS)),
        ("AUTH \"secret wor\"", error(WRONGPASS)),
        ("AUTH \"secret words\"", error(WRONGPASS)),
        ("PING", error(NOAUTH)),
        ("RESET", super::simple("RESET")),
        ("AUTH \"secret word\"", super::simple("OK")),
        ("PING", super::simple("PONG")),
        ("AUTH wrong", error(WRONGPASS)),
        ("PING", super::simple("PONG")),
        ("SET a 1", super::simple("OK")),
        ("RESET", super::simple("RESET")),
        ("GET a", error(NOAUTH)),
        ("AUTH default \"secret word\"", super::simple("OK")),
        ("GET a", bulk("1")),
        ("CONFIG SET requirepass other", super::simple("OK")),
        // A failed AUTH does not log the client out.
        ("GET a", bulk("1")),
        ("AUTH \"secret word\"", error(WRONGPASS)),
        ("AUTH other", super::simple("OK")),
        ("CONFIG GET requirepass", super::bulks(&["requirepass", "other"])),
        ("CONFIG SET requirepass \"\"", super::simple("OK")),
    ];
    for (line, want) in table {
        let got = conn.cmd(line);
        // Larder cannot show the password, because it only stores its digest.
        let hidden = line == "CONFIG GET requirepass" && !super::oracle();
        if got != want && !hidden {
            cx.fail(line, got, want);
        }
    }
    let reply = target.server().conn().cmd("PING");
    cx.check(reply == super::simple("PONG"), "no password any more", reply);
    let mut conn = target.server().conn();
    conn.cmd("CONFIG SET requirepass x");
    let mut late = target.server().conn();
    let replies = (late.cmd("PING"), late.cmd("QUIT"));
    let want = (Value::Error(NOAUTH.to_owned()), super::simple("OK"));
    cx.check(replies == want, "QUIT needs no password", replies);
    // A client that has not logged in need not connect again when the password is removed.
    let mut late = target.server().conn();
    let before = late.cmd("PING");
    conn.cmd("CONFIG SET requirepass \"\"");
    let replies = (before, late.cmd("PING"));
    let want = (Value::Error(NOAUTH.to_owned()), super::simple("PONG"));
    cx.check(replies == want, "the password is removed", replies);
}

fn password_hello(cx: &mut Cx) {
    if cx.proto == 2 {
        return;
    }
    let target = cx.fresh(&["--requirepass", "secret"]);
    let mut conn = target.server().conn();
    for line in ["HELLO", "HELLO 3", "HELLO 2 SETNAME x"] {
        let got = conn.cmd(line);
        let want = "NOAUTH HELLO must be called with the client already authenticated, otherwise \
                    the HELLO AUTH <user> <pass> option can be used to authenticate the client and \
                    select the RESP protocol version at the same time";
        cx.check(got == Value::Error(want.to_owned()), line, got);
    }
    let got = conn.cmd("HELLO 3 AUTH default wrong");
    cx.check(got == Value::Error(WRONGPASS.to_owned()), "HELLO AUTH wrong", got);
    let got = conn.cmd("HELLO 3 AUTH default secret SETNAME me");
    cx.check(matches!(got, Value::Map(_)), "HELLO 3 AUTH", got);
    let got = conn.cmd("CLIENT GETNAME");
    cx.check(got == bulk("me"), "CLIENT GETNAME", got);
}

fn unknown(cx: &mut Cx) {
    let error = |name: &str, args: &str| {
        format!("ERR unknown command '{name}', with args beginning with: {args}")
    };
    cx.error("NOSUCH", &error("NOSUCH", ""));
    cx.error("nosuch a b", &error("nosuch", "'a' 'b' "));
    cx.error("nosuch \"a\\r\\nb\" \"\"", &error("nosuch", "'a  b' '' "));
    cx.error("\"a\\r\\nb\"", &error("a  b", ""));
    cx.error("\"\"", &error("", ""));
    let long = "x".repeat(300);
    cx.error(&format!("{long} a"), &error(&"x".repeat(128), "'a' "));
    cx.error(&format!("nosuch {long} a"), &error("nosuch", &format!("'{}' ", "x".repeat(128))));
    let args = vec!["abcdefghij"; 30].join(" ");
    cx.error(&format!("nosuch {args}"), &error("nosuch", &"'abcdefghij' ".repeat(10)));
    cx.expect("PING", super::simple("PONG"));
}

fn select(cx: &mut Cx) {
    cx.ok("SELECT 7");
    cx.ok("SET {p}a 7");
    cx.ok("SELECT 0");
    cx.nil("GET {p}a");
    cx.ok("SELECT 7");
    cx.bulk("GET {p}a", "7");
    cx.error("SELECT 07", NOT_INT);
    cx.error("SELECT 16", "ERR DB index is out of range");
    cx.error("SELECT x", NOT_INT);
    cx.bulk("GET {p}a", "7");
}
