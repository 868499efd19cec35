//! Messages recommend what a user of `larder server` can do.

use super::{Site, Starting};
use crate::util::EVENTUALLY;

#[test]
fn a_server_that_waits_to_found_a_cluster_names_its_own_flags() {
    let site = Site::new();
    let Starting(_server, lines, _) = site.machine(1, "");
    let mut lines = std::iter::from_fn(|| lines.recv_timeout(EVENTUALLY).ok());
    let said = lines.find(|line| line.starts_with("Not serving yet")).unwrap();
    assert!(said.contains("the same --join") && !said.contains("--data-dir"), "{said}");
    let help = site.run("server --help").out;
    let words = said.split(|letter: char| !letter.is_ascii_lowercase() && letter != '-');
    for flag in words.filter(|word| word.starts_with("--")) {
        assert!(help.contains(&format!("  {flag} ")), "{flag} in {said}");
    }
}

#[test]
fn a_lone_server_explains_standbys_and_voters() {
    let site = Site::new();
    let server = site.alone("");
    let refusal = server.conn().cmd(&format!("LARDER FAILOVER {}:18379", site.host(1))).text();
    assert!(refusal.contains("`larder server` with --replicas 1"), "{refusal}");
    let voters = site.run(&format!("cluster voters {}", server.addr)).out;
    assert!(voters.contains("One coordinator") && !voters.contains("--data-dir"), "{voters}");
}
