//! A program that uses the Rust names of d6fd660. Those of later releases are compared by `.ci/long api`.

#![allow(deprecated)]

#[expect(unused_imports, reason = "they only have to exist")]
use larder::{
    client::cluster::leave, client::stats::View, cluster::HURRY_MS, cluster::Local,
    command::Likely, membership::LEAVE_MS, node::Held, server::Door, server::check_address,
    stats::Moment, stats::doctor::latency, stats::info::REDIS_VERSION, stats::report::Answering,
    store::Ahead,
};

use larder::store::{Census, Expiry, Policy, Store};

#[test]
fn the_store_works_by_its_former_names() {
    let store = Store::new(0, Policy::NoEviction);
    let keys: Vec<Vec<u8>> = (100..600).map(|number| format!("k:{number}").into()).collect();
    for key in &keys {
        let mut keyspace = store.lock_key(0, 1, key, store.hash(key));
        keyspace.put(key, b"v"[..].into(), Expiry::At(9000)).unwrap();
    }
    let mut other = store.lock_hashes([store.hash(b"other")].into_iter());
    other.turn_to(1, 1, b"other", store.hash(b"other"));
    other.put(b"other", b"v"[..].into(), Expiry::Never).unwrap();
    drop(other);
    let census: Census = store.census(1);
    assert!(census.exact);

    let (mut walked, mut scanned, mut listed) = (Vec::new(), Vec::new(), Vec::new());
    store.walk(0, 1, |key| {
        walked.push(key.to_vec());
        true
    });
    let mut all = store.lock_all(0, 1);
    all.scan_all(|key| listed.push(key.to_vec()));
    let mut cursor = all.scan(0, 10, |key, _| scanned.push(key.to_vec()));
    assert!(scanned.len() < 100);
    while cursor != 0 {
        cursor = all.scan(cursor, 10, |key, _| scanned.push(key.to_vec()));
    }
    for mut found in [walked, scanned, listed] {
        found.sort();
        assert_eq!(found, keys);
    }

    assert!(all.take(b"k:100") == Some(("v".into(), Expiry::At(9000))));
    assert!(all.take(b"k:100").is_none());
    all.flush(Some(0));
    all.scan_all(|key| panic!("{key:?} is left"));
}
