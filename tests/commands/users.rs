//! Cases of ACL. `tests/users/` has those that Redis 7.0 answers differently.

use super::{Cx, Value, array, bulk, bulks, cases, simple};

cases!(run_private: definitions, bad_rules, logins, requests, log);

const KEYS: &str =
    "NOPERM this user has no permissions to access one of the keys used as arguments";
const WRONGPASS: &str = "WRONGPASS invalid username-password pair or user is disabled.";

fn definitions(cx: &mut Cx) {
    const HASH: &str = "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb";
    cx.ok("ACL SETUSER u ON >a >b <b %R~x %W~x %r~Y* &c* +GET (+set ~z)");
    let map = |pairs: Vec<(&str, Value)>| {
        Value::Map(pairs.into_iter().map(|(name, value)| (bulk(name), value)).collect())
    };
    let selector =
        vec![("commands", bulk("-@all +set")), ("keys", bulk("~z")), ("channels", bulk(""))];
    let user = vec![
        ("flags", Value::Set(vec![bulk("on")])),
        ("passwords", bulks(&[HASH])),
        ("commands", bulk("-@all +get")),
        ("keys", bulk("~x %R~Y*")),
        ("channels", bulk("&c*")),
        ("selectors", array([map(selector)])),
    ];
    cx.expect("ACL GETUSER u", map(user));
    let line = format!(
        "user u on #{HASH} ~x %R~Y* resetchannels &c* -@all +get (~z resetchannels -@all +set)"
    );
    cx.expect("ACL LIST", bulks(&["user default on nopass ~* &* +@all", &line]));
    cx.expect("ACL USERS", bulks(&["default", "u"]));
    cx.error("ACL DELUSER u default", "ERR The 'default' user cannot be removed");
    cx.int("ACL DELUSER u u nobody", 1);
    cx.nil("ACL GETUSER u");
    cx.unordered("ACL CAT Transaction", &["multi", "exec", "discard", "watch", "unwatch"]);
    assert_eq!(cx.get("ACL CAT").items().len(), if super::oracle() { 21 } else { 24 });
    assert_eq!(cx.get("ACL GENPASS 5").text().len(), 2);
    assert_ne!(cx.get("ACL GENPASS"), cx.get("ACL GENPASS"));
    for line in ["ACL LOAD", "ACL SAVE"] {
        assert!(cx.get(line).text().contains("not configured to use an ACL file"));
    }
}

fn bad_rules(cx: &mut Cx) {
    let unknown = "Unknown command or category name in ACL";
    for (rule, reason) in [
        ("x", "Syntax error"),
        ("%X~k", "Syntax error"),
        ("(on)", "Syntax error"),
        ("+nosuch", unknown),
        ("-@nosuch", unknown),
        ("-select|1", unknown),
    ] {
        let error = format!("ERR Error in ACL SETUSER modifier '{rule}': {reason}");
        cx.error(&format!("ACL SETUSER u on {rule}"), &error);
    }
    cx.error(
        "ACL SETUSER u (+get",
        "ERR Unmatched parenthesis in acl selector starting at '(+get'.",
    );
    cx.nil("ACL GETUSER u");
    assert!(matches!(cx.get("LARDER AS \"user u\" MSET a 0"), Value::Error(_)));
    assert!(matches!(cx.get("LARDER TRY FIRST \"\" MSET a 0"), Value::Error(_)));
}

fn logins(cx: &mut Cx) {
    cx.ok("ACL SETUSER u >secret +@all");
    cx.error("AUTH u secret", WRONGPASS);
    cx.ok("ACL SETUSER u on");
    cx.errors(WRONGPASS, &["AUTH u other", "AUTH U secret"]);
    for end in ["CLIENT KILL USER u", "ACL DELUSER u"] {
        let mut conn = cx.connect();
        conn.cmd("HELLO 3 AUTH u secret");
        assert_eq!(conn.cmd("ACL WHOAMI"), bulk("u"));
        assert!(cx.get("CLIENT LIST").text().contains(" user=u "));
        cx.int(end, 1);
        assert!(conn.closed());
    }
    cx.error("CLIENT KILL USER u", "ERR No such user 'u'");
}

fn requests(cx: &mut Cx) {
    cx.ok("ACL SETUSER u reset on nopass +@all -select +select|1 ~a* %W~w* %R~r* (+mget ~b*)");
    cx.ok("ACL DRYRUN u GET r");
    cx.bulk("ACL DRYRUN u GET w", "This user has no permissions to access the 'w' key");
    cx.ok("AUTH u any");
    cx.ok("SET w get");
    cx.int("STRLEN w", 3);
    cx.errors(KEYS, &["GET w", "SET w v GET", "DEL r", "MGET a b", "SORT a STORE r"]);
    cx.expect("MGET b", array([Value::Null]));
    cx.error("SORT a BY w*", "ERR BY option of SORT denied due to insufficient ACL permissions.");
    cx.error(
        "SORT_RO a get w*",
        "ERR GET option of SORT denied due to insufficient ACL permissions.",
    );
    cx.ok("SELECT 1");
    cx.error("SELECT 2", "NOPERM this user has no permissions to run the 'select' command");
    cx.expect("RESET", simple("RESET"));
    cx.bulk("ACL WHOAMI", "default");
}

fn log(cx: &mut Cx) {
    cx.ok("ACL SETUSER u on nopass +@all");
    cx.ok("ACL LOG RESET");
    cx.ok("AUTH u any");
    cx.errors(KEYS, &["GET a", "GET b", "GET a"]);
    let log = cx.get("ACL LOG");
    let [newest, _] = log.items() else { panic!("{log:?}") };
    let fields = ["count", "reason", "object", "username"].map(|name| newest.field(name).unwrap());
    assert_eq!(fields, [Value::Int(2), bulk("key"), bulk("a"), bulk("u")]);
}
