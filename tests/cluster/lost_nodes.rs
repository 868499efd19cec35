//! A lost node is shown as down until it returns, is replaced, leaves, or has been down for long enough.

use super::screens::{METRICS, Screens, row, state, stats, wait_node_up, wait_up};
use crate::cluster::harness::shares;
use crate::util::wait_for;

#[test]
fn a_killed_node_counts_as_down_until_it_is_back() {
    let mut screens = Screens::start(3, &[]);
    let (addr, id) = (screens.nodes[0].server.addr.clone(), screens.nodes[0].id.clone());
    screens.nodes[0].server.kill();
    wait_for("its slots are with others", || {
        let shares = shares(&screens.authority.overview());
        shares.len() == 2 && shares == self::shares(&screens.follower.overview())
    });
    for coordinator in screens.coordinators() {
        wait_node_up(coordinator, &addr, Some(0.0));
        wait_up(coordinator, 2, 3);
        let shown = stats(coordinator);
        assert!(shown.contains("DOWN: ") && shown.contains(" of 3 nodes "), "{shown}");
        assert_eq!(row(&shown, &addr)[1], "DOWN", "{shown}");
        assert_eq!(state(coordinator, &id).as_deref(), Some("down"));
        let info = coordinator.server.conn().cmd("INFO nodes").text();
        assert!(info.contains(&format!(":addr={addr},state=down\r\n")), "{info}");
        for node in &screens.nodes[1..] {
            wait_node_up(coordinator, &node.server.addr, Some(1.0));
        }
    }
    screens.nodes[0].restart();
    for coordinator in screens.coordinators() {
        coordinator.wait_settled(3);
        wait_node_up(coordinator, &addr, Some(1.0));
        wait_up(coordinator, 3, 3);
        wait_for("it is up", || state(coordinator, &id).as_deref() == Some("up"));
    }
}

#[test]
fn a_lost_node_is_forgotten_after_the_time_that_is_set() {
    let mut screens = Screens::start(2, &["--forget-node-after", "900"]);
    let (addr, id) = (screens.nodes[0].server.addr.clone(), screens.nodes[0].id.clone());
    screens.nodes[0].server.kill();
    wait_for("its slots are with others", || shares(&screens.follower.overview()).len() == 1);
    wait_node_up(&screens.follower, &addr, Some(0.0));
    // The setting of the authority applies, and can be changed at run time.
    screens.follower.server.conn().cmd("CONFIG SET forget-node-after 0");
    std::thread::sleep(std::time::Duration::from_secs(2));
    wait_node_up(&screens.follower, &addr, Some(0.0));
    screens.authority.server.conn().cmd("CONFIG SET forget-node-after 4");
    for coordinator in screens.coordinators() {
        wait_node_up(coordinator, &addr, None);
        assert_eq!(state(coordinator, &id), None);
        wait_up(coordinator, 1, 1);
    }
}

#[test]
fn a_node_that_left_in_order_is_not_down() {
    let mut screens = Screens::start(2, &[]);
    let (addr, id) = (screens.nodes[0].server.addr.clone(), screens.nodes[0].id.clone());
    screens.nodes[0].server.signal("TERM");
    let ended = screens.nodes[0].server.wait_exit();
    assert!(ended.success(), "{ended:?}");
    for coordinator in screens.coordinators() {
        wait_node_up(coordinator, &addr, None);
        wait_for("it is not shown", || state(coordinator, &id).is_none());
        wait_up(coordinator, 1, 1);
    }
}

#[test]
fn a_node_that_another_one_replaced_is_not_down() {
    let mut screens = Screens::start(2, &[]);
    let (addr, id) = (screens.nodes[0].server.addr.clone(), screens.nodes[0].id.clone());
    screens.nodes[0].server.kill();
    wait_for("its slots are with others", || shares(&screens.authority.overview()).len() == 1);
    wait_node_up(&screens.authority, &addr, Some(0.0));
    let join = screens.authority.control.clone();
    let next = screens.home.node_at(&addr, &[&join], &METRICS);
    for coordinator in screens.coordinators() {
        coordinator.wait_settled(2);
        wait_for("the old one has no row", || state(coordinator, &id).is_none());
        wait_node_up(coordinator, &addr, Some(1.0));
        wait_for("the new one is up", || state(coordinator, &next.id).as_deref() == Some("up"));
        wait_up(coordinator, 2, 2);
    }
}
