//! The syntax of search, and what it refuses. `recorded.rs` has replies from Redis.

use super::{Cluster, Value};
use crate::util::{Conn, Server, ok};

fn flat(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(flat)).join(" ")),
        Value::Int(number) => number.to_string(),
        Value::Null => "nil".to_owned(),
        other => other.text(),
    }
}

#[track_caller]
fn refused(conn: &mut Conn, line: &str, text: &str) {
    let reply = conn.cmd(line);
    assert!(
        matches!(&reply, Value::Error(error) if error.contains(text)),
        "{line:.200}: {reply:?}"
    );
}

#[test]
fn documents() {
    let server = Server::lone(&[]);
    let conn = &mut server.conn();
    for (line, expected) in [
        (
            "FT.CREATE i on json schema $.t as t text $.g as g tag INDEXEMPTY $..n as n numeric",
            "OK",
        ),
        (r#"JSON.SET a $ '{"t":["green","tea"],"g":true,"n":null,"o":{"n":7}}'"#, "OK"),
        (r#"JSON.SET b $ '{"t":"green\ntea","g":["x,y",""],"n":[1,2]}'"#, "OK"),
        (r#"JSON.SET c $ '{"n":"1"}'"#, "OK"),
        ("JSON.SET d $ {}", "OK"),
        ("HSET e t green", "1"),
        ("FT._LIST", "[i]"),
        ("FT.SEARCH i 'g* *a @g:{x*}' NOCONTENT", "[1 b]"),
        ("FT.SEARCH i -green", "[1 d [$ {}]]"),
        (r#"FT.SEARCH i '"green tea"' NOCONTENT"#, "[1 b]"),
        (r#"FT.SEARCH i '@g:{x\,y} @g:{""} -@g:{x}' NOCONTENT DIALECT 2"#, "[1 b]"),
        (r#"FT.SEARCH i '@g:{"x,y"} @g:{""} @n:[2]' NOCONTENT DIALECT 2"#, "[1 b]"),
        ("FT.SEARCH i @g:{true} RETURN 7 g n g $.o AS p none", r#"[1 a [g 1 n nil p {"n":7}]]"#),
        ("FT.SEARCH i @n>5 RETURN 1 n DIALECT 3", "[1 a [n [null,7]]]"),
        ("FT.SEARCH i * SORTBY n desc NOCONTENT", "[3 a b d]"),
        ("FT.SEARCH i * SORTBY n NOCONTENT", "[3 b a d]"),
        (
            "FT.AGGREGATE i tea SCORER TFIDF LOAD 1 @__key APPLY 1+@n/2 AS m FILTER @m<2",
            "[1 [__key b n 1 m 1.5]]",
        ),
        (
            "FT.AGGREGATE i * GROUPBY 1 @g REDUCE SUM 1 @n AS s SORTBY 2 @s DESC LIMIT 2 1",
            "[3 [g nil s nan]]",
        ),
        ("FT.DROPINDEX i", "OK"),
        ("FT.CREATE i ON JSON SCHEMA $.n NUMERIC", "OK"),
        ("FT.SEARCH i * LIMIT 0 0", "[3]"),
    ] {
        assert_eq!(flat(&conn.cmd(line)), expected, "{line}");
    }
    conn.cmd(&format!("JSON.SET f $ [[{}0]]", "0,".repeat(100_000)));
    refused(
        conn,
        &format!("FT.SEARCH i * RETURN 1 $[{}0] DIALECT 3", "0,".repeat(1000)),
        "much larger",
    );
    let errors = flat(&conn.cmd("FT.INFO i").field("Index Errors").unwrap());
    assert!(errors.contains("cannot be a JSON string last indexing error key c"), "{errors}");
}

/// RediSearch 2.10.5 has given these replies too.
#[test]
fn queries_and_schemas_as_people_type_them() {
    let server = Server::lone(&[]);
    let conn = &mut server.conn();
    for (line, expected) in [
        ("FT.CREATE i PREFIX 1 k SCHEMA t TEXT SORTABLE weight NUMERIC p GEO g TAG", "OK"),
        ("HSET k1 t report-1 weight 1 p 1,1 g a-b", "4"),
        ("HSET k2 t report-2 weight 2 p 5,5", "3"),
        ("HSET k3 t 'tea 2' weight 3", "2"),
        ("FT.SEARCH i @t:(report-1) NOCONTENT", "[0]"),
        ("FT.SEARCH i '@t:(report 1)' NOCONTENT", "[1 k1]"),
        ("FT.SEARCH i '-tea 2' NOCONTENT SORTBY weight DIALECT 2", "[2 k1 k2]"),
        ("FT.SEARCH i '(-tea) 2' NOCONTENT DIALECT 2", "[1 k2]"),
        ("FT.SEARCH i 'tea|report 2 1' NOCONTENT", "[0]"),
        ("FT.SEARCH i 'report the|tea' NOCONTENT", "[0]"),
        (r"FT.SEARCH i '@g:{$g}' NOCONTENT PARAMS 2 g 'a\-b' DIALECT 2", "[1 k1]"),
        ("FT.SEARCH i report FILTER weight (1 3 NOCONTENT", "[1 k2]"),
        ("FT.SEARCH i * GEOFILTER p 1 1 10 km NOCONTENT", "[1 k1]"),
        ("FT.CREATE j ON JSON SCHEMA $.g AS g TAG", "OK"),
        (r#"JSON.MSET a $ '{"n":100}' b $ '{"n":9}' c $ '{"n":10}'"#, "OK"),
        ("FT.AGGREGATE j * LOAD 3 $.n AS n SORTBY 2 @n ASC", "[3 [n 9] [n 10] [n 100]]"),
        (
            "FT.AGGREGATE i tea LOAD 1 weight APPLY 1+@weight^2%5 AS a APPLY !@a==3 AS b",
            "[1 [weight 3 a 5 b 1]]",
        ),
    ] {
        assert_eq!(flat(&conn.cmd(line)), expected, "{line}");
    }
}

#[test]
fn refusals_name_their_reason() {
    let server = Server::lone(&[]);
    let conn = &mut server.conn();
    let vector = "v VECTOR FLAT 6 TYPE INT8 DISTANCE_METRIC L2 DIM";
    assert_eq!(conn.cmd(&format!("FT.CREATE i SCHEMA t TEXT g TAG n NUMERIC {vector} 2")), ok());
    for (line, text) in [
        ("FT.CREATE i SCHEMA t TEXT", "already exists"),
        ("FT.CREATE j FILTER 1 SCHEMA t TEXT", "`FILTER`"),
        ("FT.CREATE j LANGUAGE german SCHEMA t TEXT", "`german`"),
        ("FT.CREATE j SCHEMA t TEXT t TAG", "Duplicate"),
        ("FT.CREATE j SCHEMA t GEOSHAPE", "`GEOSHAPE`"),
        ("FT.CREATE j PREFIX 9 a", "fewer than 9"),
        ("FT.CREATE j ON JSON SCHEMA $[ TAG", "JSONPath"),
        (&format!("FT.CREATE j SCHEMA {vector} 40000"), "32768"),
        ("FT.INFO j", "Index not found: j"),
        ("FT.DROPINDEX i ALL", "DD"),
        ("FT.SEARCH i 'tea @x:{a}'", "Unknown field at offset 4 near x"),
        ("FT.SEARCH i '@n:[1 x]'", "offset 6"),
        ("FT.SEARCH i @g:a", "TAG field"),
        ("FT.SEARCH i %tea%", "fuzzy"),
        ("FT.SEARCH i $x", "No such parameter `x`"),
        ("FT.SEARCH i 'green tea' SLOP 1", "SLOP"),
        ("FT.SEARCH i tea HIGHLIGHT", "`HIGHLIGHT`"),
        ("FT.SEARCH i tea SCORER TFIDF", "`TFIDF`"),
        ("FT.SEARCH i * SORTBY x", "`x` not loaded"),
        ("FT.SEARCH i * LIMIT 1 1000000", "1000000"),
        ("FT.SEARCH i '*=>[KNN 1 @v $b]' PARAMS 2 b 123", "size (3)"),
        (&format!("FT.SEARCH i {}", "(".repeat(100_000)), "128 deep"),
        (&format!("FT.SEARCH i {}", "x,".repeat(20_000)), "16384"),
        (&format!("FT.AGGREGATE i * FILTER {}", "(".repeat(100_000)), "128 deep"),
        ("FT.AGGREGATE i * APPLY upper(@t) AS u", "`upper`"),
        ("FT.AGGREGATE i * GROUPBY 1 @g REDUCE TOLIST 1 @t", "`TOLIST`"),
        ("FT.AGGREGATE i * GROUPBY 1 @g FILTER @n", "`n` not loaded"),
        ("EVAL \"return redis.call('FT._LIST')\" 0", "not allowed"),
        ("LARDER SEARCH x FT.INFO i", "search needs"),
    ] {
        refused(conn, line, text);
    }
    for (line, text) in [("SELECT 1", "db != 0"), ("MULTI", "transaction")] {
        assert_eq!(conn.cmd(line), ok());
        refused(conn, "FT.SEARCH i *", text);
    }
    refused(&mut Server::node(&[]).conn(), "FT._LIST", "`larder server`");
    refused(&mut Cluster::start(&[]).coordinator.conn(), "FT._LIST", "`larder server`");
}
