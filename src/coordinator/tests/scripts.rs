//! What nodes get before and with requests that run scripts and functions.

use super::bench::{Bench, Client};
use super::fake::Fake;
use std::time::Duration;

const SCRIPT: &str = "return 1";
const LIBRARY: &str = "#!lua name=lib\nredis.register_function('f', function() return 1 end)";

/// Loads a script and a library. Returns the digest of the script.
fn load(client: &mut Client) -> String {
    client.send_words(&["FUNCTION", "LOAD", LIBRARY]);
    assert_eq!(client.reply(), "$3 lib");
    client.send_words(&["SCRIPT", "LOAD", SCRIPT]);
    client.reply().strip_prefix("$40 ").unwrap().to_owned()
}

/// Returns the requests on a node's link for slow commands from the first one on that starts like this.
fn sent(fake: &Fake, first: &str) -> Vec<String> {
    let log = fake.link(1).log();
    let start = log.iter().position(|line| line.starts_with(first));
    log[start.unwrap_or_else(|| panic!("no {first} in {log:?}"))..].to_vec()
}

/// Previously, a transaction contained the text with each of its commands, so that a short queue could take any amount
/// of memory.
#[test]
fn a_transaction_contains_the_text_of_a_script_once() {
    let bench = Bench::with_members(1, 1);
    let mut client = bench.client();
    let digest = load(&mut client);
    let [invalid, valid] = ["x", "1"].map(|keys| format!("EVALSHA {digest} {keys} k"));
    client.send(&["MULTI", &invalid, &valid, &valid, "EXEC"]);
    let want = ["+OK", "+QUEUED", "+QUEUED", "+QUEUED", "*3 +OK +OK +OK"];
    assert_eq!(want.map(|_| client.reply()), want);
    // A node that refuses a command does not store its script.
    let text = format!("EVAL {SCRIPT} 1 k");
    assert_eq!(sent(&bench.fakes[0], "MULTI"), ["MULTI", &invalid, &text, &valid, "EXEC"]);
}

/// Previously, a node that had just joined or restarted replied that there was no such function.
#[test]
fn nodes_get_libraries_before_a_transaction_that_calls_a_function() {
    let bench = Bench::with_members(1, 1);
    let mut client = bench.client();
    load(&mut client);
    client.send(&["MULTI", "FCALL f 1 k", "EXEC"]);
    let want = ["+OK", "+QUEUED", "*1 +OK"];
    assert_eq!(want.map(|_| client.reply()), want);
    let sent = sent(&bench.fakes[0], "LARDER LIBRARIES ");
    assert!(sent[0].ends_with(LIBRARY), "{}", sent[0]);
    assert_eq!(sent[1..], ["MULTI", "FCALL f 1 k", "EXEC"]);
}

/// Previously, the next primary of the slot got no library, and the text of the script with each request.
#[test]
fn the_next_primary_of_a_slot_gets_scripts_and_libraries() {
    let mut bench = Bench::with_members(2, 1);
    let mut client = bench.client();
    let digest = load(&mut client);
    bench.give("k", None);
    bench.settle();
    let call = format!("EVALSHA {digest} 1 k");
    client.send(&["FCALL f 1 k", &call, &call]);
    assert_eq!(client.reply_within(Duration::from_millis(30)), None);
    bench.give("k", Some(1));
    assert_eq!([client.reply(), client.reply(), client.reply()], ["+OK"; 3]);
    let sent = sent(&bench.fakes[1], "LARDER LIBRARIES ");
    let (load, text) = (format!("SCRIPT LOAD {SCRIPT}"), format!("EVAL {SCRIPT} 1 k"));
    assert_eq!(sent[1..], ["FCALL f 1 k", &load, &text, &call]);
}
