//! `--aclfile`, and the password of `default`.

use super::refused;
use crate::util::{Server, introduce, larder, ok};
use std::fs;
use tempfile::TempDir;

fn file(content: &str) -> (TempDir, String) {
    let directory = TempDir::new().unwrap();
    let path = format!("{}/users.acl", directory.path().display());
    fs::write(&path, content).unwrap();
    (directory, path)
}

#[test]
fn a_file_loads_however_it_was_saved() {
    let clean =
        "user a on >it's\"é ~a:* +@all -migrate\nuser b sanitize-payload alldbs (+get ~b)\n";
    let (_directory, path) = file(clean);
    let node = Server::node(&["--aclfile", &path]);
    let mut conn = node.conn();
    assert_eq!(conn.args(&[b"AUTH", b"a", "it's\"é".as_bytes()]), ok());
    let users = conn.cmd("ACL LIST");
    let windows = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let forms = [
        windows,
        clean.replace('\n', "\r"),
        clean.replace(' ', " \t").trim().to_owned(),
        clean.replace("user", "\n#note\n  USER").replace(")\n", ") # why\n"),
    ];
    for form in forms.map(String::into_bytes).into_iter().chain([utf16]) {
        conn.cmd("ACL DELUSER b");
        fs::write(&path, form).unwrap();
        assert_eq!(conn.cmd("ACL LOAD"), ok());
        assert_eq!(conn.cmd("ACL LIST"), users);
    }
}

#[test]
fn a_bad_line_is_named_and_changes_nothing() {
    let (_directory, path) = file("user kept");
    let node = Server::node(&["--aclfile", &path]);
    for (line, reason) in [
        ("user b on hidden", "rule 2 of user 'b': Syntax error"),
        ("user b +gett", "rule 1 (+gett) of user 'b': Unknown command"),
        ("user b db=1", "rule 1 of user 'b': Users cannot be limited to databases"),
        ("user b +@all >hidden\u{a0}-keys", "it has an invisible character"),
        ("requirepass hidden", "a line must begin with `user`"),
        ("user a", "Duplicate user 'a'"),
    ] {
        fs::write(&path, format!("user a\n\n{line}")).unwrap();
        let reason = format!("{path}:3: {reason}");
        refused(&mut node.conn(), "ACL LOAD", &reason);
        assert_eq!(node.conn().cmd("ACL USERS").items()[1].text(), "kept");
        let start = larder(&["node", "127.0.0.1:0", "--aclfile", &path]).output().unwrap();
        let said = String::from_utf8_lossy(&start.stderr);
        assert!(
            !start.status.success() && said.contains(&reason) && !said.contains("hidden"),
            "{said}"
        );
    }
    fs::remove_file(&path).unwrap();
    refused(&mut node.conn(), "ACL LOAD", "cannot read the ACL file");
}

#[test]
fn saved_users_return_and_load_in_redis() {
    let (_directory, path) = file("");
    let node = Server::node(&["--aclfile", &path]);
    let mut conn = node.conn();
    conn.cmd("ACL SETUSER é on >hidden %R~ü* &c +get (+set ~x)");
    assert_eq!(conn.cmd("ACL SAVE"), ok());
    assert!(!fs::read_to_string(&path).unwrap().contains("hidden"));
    assert_eq!(Server::redis(&["--aclfile", &path]).conn().cmd("ACL LIST"), conn.cmd("ACL LIST"));
    assert_eq!(conn.args(&[b"ACL", b"SETUSER", b"\"\xff", b"~\xfe\\", b"(~a) +@all)"]), ok());
    conn.cmd("ACL SAVE");
    assert_eq!(Server::node(&["--aclfile", &path]).conn().cmd("ACL LIST"), conn.cmd("ACL LIST"));
}

#[test]
fn requirepass_holds_until_default_gets_another_password() {
    let (_directory, path) = file("user admin on >secret +@all");
    let node = Server::node(&["--aclfile", &path, "--requirepass", "first"]);
    let mut admin = node.conn();
    admin.cmd("AUTH admin secret");
    let proves = |password| introduce(&mut node.conn(), "coordinator", &node.addr, password);
    for (line, password) in [
        ("ACL SAVE", "first"),
        ("ACL SETUSER default -keys", "first"),
        ("ACL SETUSER default resetpass >second", "second"),
        ("ACL LOAD", "first"),
        ("ACL SETUSER default on", "first"),
        ("CONFIG SET requirepass third", "third"),
    ] {
        assert_eq!(admin.cmd(line), ok());
        refused(&mut node.conn(), "GET k", "NOAUTH");
        assert_eq!(node.conn().cmd(&format!("AUTH {password}")), ok(), "{line}");
        assert!(proves(Some(password)), "{line}");
        assert_eq!(proves(Some("first")), password == "first", "{line}");
    }
    admin.cmd("CONFIG SET requirepass \"\"");
    for rules in [">fourth", "nopass off"] {
        admin.cmd(&format!("ACL SETUSER default {rules}"));
        refused(&mut admin, "ACL LOAD", "lacks the user default");
        assert!(!proves(None), "{rules}");
    }
}

#[test]
fn own_commands_log_in_as_a_user_while_default_is_off() {
    let (_directory, path) =
        file("user default off\nuser ops on >secret ~k +set +info +@connection +larder");
    let commands: [&[&str]; 3] = [&["client"], &["stats"], &["cluster", "status"]];
    for (flags, commands) in [(&["--fixed"][..], &commands[..2]), (&[], &commands)] {
        let up = Server::up(&[&["--aclfile", &path], flags].concat());
        refused(&mut up.conn(), "GET k", "NOAUTH");
        for &command in commands {
            let request: &[&str] = if command == ["client"] { &["set", "k", "v"] } else { &[] };
            let login = ["--user", "ops", "--password", "secret", &up.addr];
            let output = larder(&[command, &login, request].concat()).output().unwrap();
            assert!(output.status.success(), "{command:?}: {output:?}");
        }
    }
}
