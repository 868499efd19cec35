//! Voters follow the zones, and dead ones are replaced.

use super::failovers::Clients;
use super::*;
use serde_json::json;

fn voters(status: &Json) -> Vec<&Json> {
    let all = status["status"]["group"]["voters"].as_array().into_iter().flatten();
    all.filter(|it| it["is_voter"] == true).collect()
}

#[test]
fn a_cluster_grows_into_three_zones_and_loses_one() {
    let site = Site::new();
    let start = |number: usize| {
        let zone = number.div_ceil(2);
        site.machine(
            number,
            &format!("--zone z{zone} --cluster-node-timeout 1500 {DEFAULT_TIMEOUTS}"),
        )
    };
    let wait_safe = || {
        site.wait_even(&[1, 2, 3, 4, 5, 6]);
        site.wait_status(6, |it| {
            it["may_fail"] == json!({"machines": 1, "zones": 1, "reason": ""})
        });
    };
    let mut servers = Vec::from([1, 2, 3].map(start).map(Starting::ready));
    site.wait_status(1, |it| {
        it["may_fail"]["reason"] == "if zone z1 failed, the voters would have no majority"
    });
    store(&mut servers[0].conn(), 1000);
    servers.extend([4, 5, 6].map(start).map(Starting::ready));
    wait_safe();
    let page = site.run(&format!("cluster status {}", site.addr(6))).out;
    assert!(page.contains("May fail now: 1 machine, 1 zone\n"), "{page}");

    // One of these votes, and the other gets few heartbeats.
    let clients = Clients::start(&site, &[5, 6]);
    wait_safe();
    servers[..2].iter_mut().for_each(Server::kill);
    clients.check(&servers);
    assert_stored(&mut servers[3].conn(), 1000);
    assert_eq!(site.status(3)["may_fail"]["machines"], 0);
    wait_for("the status counts servers, and not their nodes", || {
        site.run(&format!("cluster status {}", site.addr(3))).out.contains("Servers  4/6 up")
    });
    site.wait_status(3, |it| voters(it).iter().filter(|voter| voter["is_up"] == true).count() == 3);

    servers.splice(..2, [1, 2].map(start).map(Starting::ready));
    wait_safe();

    assert_eq!(servers[0].conn().cmd("CONFIG SET cluster-node-timeout 15000"), ok());
    // Each server runs for a quarter of the time, and misses its leases.
    for turn in 0..8 {
        for (at, server) in servers.iter().enumerate() {
            if (at + turn) % 4 == 0 { server.thaw() } else { server.freeze() }
        }
        std::thread::sleep(Duration::from_millis(800));
    }
    servers.iter().for_each(Server::thaw);
    wait_safe();
    assert_stored(&mut servers[0].conn(), 1000);
}
