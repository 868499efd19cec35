//! The isolation of scripts: what they share but cannot change, and what they cannot access.

use super::scripts::{eval, expect, raises};
use super::{Cx, Value, array, bulk, bulks, cases, oracle};
use crate::util::EVENTUALLY;

cases!(run_shared: nothing_stays, what_is_shared_cannot_be_changed, nothing_leads_out, deep_results);

/// No script can pass data to later ones.
fn nothing_stays(cx: &mut Cx) {
    expect(
        cx,
        &[
            ("KEYS.x=1 ARGV[1]=2 return 1", Value::Int(1)),
            ("return {KEYS.x,#ARGV}", array([])),
            ("collectgarbage('stop') return 1", Value::Int(1)),
            ("redis.setresp(3) return 1", Value::Int(1)),
            ("return {type(redis.call('echo','x')),false}", array([bulk("string"), Value::Null])),
        ],
    );
}

/// If a client could change shared objects, its code would run in the scripts of others.
fn what_is_shared_cannot_be_changed(cx: &mut Cx) {
    const READ_ONLY: &str = "ERR user_script:1: Attempt to modify a readonly table";
    let changes = [
        "x=1",
        "_G.y=1",
        "function f() end",
        "redis.x=1",
        "redis.call=nil",
        "string.format=1",
        "string.foo=1",
        "KEYS=1",
        "for _,t in pairs({string,table,math,redis,coroutine}) do t.x=1 end",
        "local f,t=pairs(string) t.upper=1",
    ];
    raises(cx, 1, &changes.map(|script| (script, READ_ONLY)));
    const PLAIN: &str = "ERR Attempt to modify a readonly table";
    let changes = [
        "rawset(_G,'y',1)",
        "rawset(string,'upper',1)",
        "setmetatable(_G,{})",
        "setmetatable(redis,nil)",
        "table.insert(redis,1)",
    ];
    raises(cx, 1, &changes.map(|script| (script, PLAIN)));
    let changes = ["getmetatable('').__index=1", "getmetatable('').__index.upper=nil"];
    for script in changes {
        let got = eval(cx, script, &[], &[]);
        cx.check(matches!(got, Value::Error(_)), script, got);
    }
    expect(cx, &[("return ('a'):upper()..string.format('%d',1)", bulk("A1"))]);
}

/// Scripts have no access to files, processes and precompiled code.
fn nothing_leads_out(cx: &mut Cx) {
    let names = "os io package require module dofile loadfile print debug setfenv getfenv newproxy";
    for name in names.split(' ') {
        let want = format!(
            "ERR user_script:1: Script attempted to access nonexistent global variable '{name}'"
        );
        raises(cx, 1, &[(&format!("return {name}"), &want)]);
    }
    let globals =
        "local r={} for k in pairs(_G) do r[#r+1]=k end table.sort(r) return table.concat(r,' ')";
    let got = eval(cx, globals, &[], &[]);
    let want = "ARGV KEYS _G _VERSION __redis__err__handler assert bit cjson cmsgpack collectgarbage coroutine error \
                gcinfo getmetatable ipairs load loadstring math next pairs pcall rawequal rawget rawset redis select \
                setmetatable string struct table tonumber tostring type unpack xpcall";
    cx.check(got == bulk(want), globals, got);
    let code = "local c=string.dump(function() return 7 end) local a,e=loadstring(c) local b=load(function() local x=c c=nil return x end) \
                return {tostring(a),e,tostring(b)}";
    let got = eval(cx, code, &[], &[]);
    let error = "[string \"\u{1b}LuaQ\"]:1: unexpected symbol near 'char(27)'";
    cx.check(got == bulks(&["nil", error, "nil"]), "precompiled code", got);
    if !oracle() {
        // In the original Lua 5.1, these exceed the stack or the number of results.
        let pattern = "return string.find(string.rep('a',1e5),string.rep('a?',1e5))";
        raises(cx, 1, &[(pattern, "ERR user_script:1: pattern too complex")]);
        let results = "return select('#',unpack({},0,2147483647))";
        raises(cx, 1, &[(results, "ERR user_script:1: too many results to unpack")]);
        raises(cx, 1, &[("error({})", "ERR unknown error")]);
    }
}

/// The reply for a table that contains itself is limited in depth.
fn deep_results(cx: &mut Cx) {
    let mut conn = cx.connect();
    conn.send_raw(b"*3\r\n$4\r\nEVAL\r\n$33\r\nlocal t={} t[1]=t return t       \r\n$1\r\n0\r\n");
    conn.finish();
    let (reply, _) = conn.drain_raw(EVENTUALLY);
    let end = b"-ERR reached lua stack limit\r\n";
    let depth = reply.len().saturating_sub(end.len()) / b"*1\r\n".len();
    cx.check(reply.ends_with(end) && (7_900..8_000).contains(&depth), "a table in itself", depth);
}
