//! CONFIG REWRITE and SIGHUP.

use super::*;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

#[test]
fn a_rewrite_changes_only_the_lines_of_what_was_set() {
    let home = Home::new(
        "\u{feff}hz 11\r\ninclude more\r\n# Why\r\nTIMEOUT 100\r\nmaxmemory  64mb\r\n# end",
    );
    home.write("more", "hz 12\nsave 100 1");
    fs::rename(home.path(FILE), home.path("real")).unwrap();
    symlink("real", home.path(FILE)).unwrap();
    fs::set_permissions(home.path("real"), fs::Permissions::from_mode(0o640)).unwrap();
    let (node, before) = (home.node(), fs::metadata(home.path("real")).unwrap());
    let mut conn = node.conn();
    assert_eq!(
        conn.cmd(r#"CONFIG SET hz 13 timeout 200 save "200 2" requirepass "a\x0aport 1""#),
        ok()
    );
    assert_eq!(conn.cmd("CONFIG REWRITE"), ok());
    assert_eq!(
        home.read("real"),
        "include more\r\n# Why\r\ntimeout 200\r\nmaxmemory  64mb\r\n# end\r\nhz 13\r\n\
         requirepass \"a\\nport 1\"\r\nsave \"\"\r\nsave 200 2\r\n"
    );
    let after = fs::metadata(home.path("real")).unwrap();
    assert!(after.mode() == before.mode() && after.ino() != before.ino());
    assert_eq!(conn.cmd("ACL SETUSER app on >hunter2 (+get ~a*)"), ok());
    assert_eq!(conn.cmd("CONFIG REWRITE"), ok());
    let users = conn.cmd("ACL LIST");
    assert!(!home.read(FILE).contains("hunter2"));
    stop(node);
    let node = home.node();
    let conn = &mut node.conn();
    assert_eq!(conn.args(&[b"AUTH", b"a\nport 1"]), ok());
    assert_eq!([get(conn, "hz"), get(conn, "save")], ["13", "200 2"]);
    assert_eq!(conn.cmd("ACL LIST"), users);
}

#[test]
fn a_reload_applies_what_has_changed_or_nothing() {
    let home = Home::new("requirepass old\ntimeout 100\nmaxmemory-policy noeviction\n");
    let node = home.start(&["node", FILE, "--port", "0", "--maxclients", "50"]);
    let conn = &mut node.conn();
    assert_eq!([conn.cmd("AUTH old"), conn.cmd("CONFIG SET hz 20")], [ok(), ok()]);
    for (rest, why) in
        [("replicaof a 1", "main.conf:2"), ("user a +nothing", "main.conf:2"), ("", "password")]
    {
        has(&home.reload(&node, &format!("timeout 200\n{rest}")), why);
        assert_eq!([get(conn, "timeout"), get(conn, "maxmemory-policy")], ["100", "noeviction"]);
    }
    let text = "requirepass new\ntimeout 200\nmaxclients 60\ntcp-backlog 7\nuser app on >p\n";
    has(&home.reload(&node, text), "need a restart: tcp-backlog");
    let values = ["timeout", "maxmemory-policy", "maxclients", "hz"].map(|name| get(conn, name));
    assert_eq!(values, ["200", "allkeys-lru", "50", "20"]);
    assert_eq!([node.conn().cmd("AUTH new"), node.conn().cmd("AUTH app p")], [ok(), ok()]);
    // Putting the old file back undoes a rewrite.
    assert_eq!([conn.cmd("CONFIG SET timeout 300"), conn.cmd("CONFIG REWRITE")], [ok(), ok()]);
    home.reload(&node, text);
    assert_eq!([get(conn, "timeout"), get(conn, "hz")], ["200", "10"]);
}

#[test]
fn a_password_file_is_read_again_and_never_copied() {
    let text = "requirepass-file password\n";
    let home = Home::new(text);
    home.write("password", "old");
    let node = home.node();
    let mut conn = node.conn();
    assert_eq!([conn.cmd("AUTH old"), conn.cmd("CONFIG SET requirepass other")], [ok(), ok()]);
    has(&conn.cmd("CONFIG REWRITE").text(), "requirepass-file");
    home.write("password", "new");
    home.reload(&node, text);
    assert_eq!([conn.cmd("AUTH new"), conn.cmd("CONFIG REWRITE")], [ok(), ok()]);
    assert_eq!(home.read(FILE), text);
}

#[test]
fn the_file_of_up_is_that_of_its_nodes_too() {
    let text = "fixed yes\nbackend-timeout-ms 20s\nconnect-timeout-ms 20s\n";
    let home = Home::new(text);
    let up = home.start(&["up", FILE, "--port", "0"]);
    let conn = &mut up.conn();
    assert_eq!(
        [conn.cmd("CONFIG SET maxmemory 9000000"), conn.cmd("CONFIG REWRITE")],
        [ok(), ok()]
    );
    assert_eq!(home.read(FILE), format!("{text}maxmemory 9000000\n"));
    home.reload(&up, text);
    for node in &up.nodes {
        assert_eq!(get(&mut Conn::tcp(node), "maxmemory"), "268435456");
    }
}
