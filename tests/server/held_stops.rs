//! With `stop-when-safe`, a server that is told to stop serves on while the cluster needs it.

use super::*;

const FLAGS: &str = "--stop-when-safe yes --appendonly yes";
const KEYS: usize = 1000;
const HELD: &str = "does not stop yet";

fn wait_served(conn: &mut Conn) {
    let keys = String::from_iter((0..KEYS).map(|number| format!(" key:{number}")));
    wait_for("all slots", || conn.cmd(&format!("EXISTS{keys}")) == Value::Int(KEYS as i64));
}

#[test]
fn a_stop_waits_until_the_server_that_is_down_is_back() {
    let site = Site::new();
    let mut servers = site.three(FLAGS);
    let conn = &mut servers[1].conn();
    store(conn, KEYS);
    // The leader may be the one that fails, at the same moment.
    servers[0].kill();
    servers[2].signal("TERM");
    servers[2].wait_logged(&[HELD]);
    // A pause of the last other server is no sign that all are stopping.
    servers[1].freeze();
    std::thread::sleep(Duration::from_secs(3));
    servers[1].signal("CONT");
    wait_served(conn);
    assert_stored(conn, KEYS);
    wait_served(&mut servers[2].conn());
    servers[0] = site.machine(1, FLAGS).ready();
    assert!(servers[2].wait_exit().success());
    assert_stored(conn, KEYS);
}

#[test]
fn two_servers_that_are_told_to_stop_go_one_at_a_time() {
    let site = Site::new();
    let mut servers = site.three(FLAGS);
    let conn = &mut servers[0].conn();
    store(conn, KEYS);
    servers[1..].iter().for_each(|server| server.signal("TERM"));
    let second = wait_ok(|| {
        (1..=2).find(|&at| servers[at].stderr().contains(HELD)).ok_or("none waits".to_owned())
    });
    let first = 3 - second;
    assert!(servers[first].wait_exit().success());
    assert_stored(conn, KEYS);
    servers[first] = site.machine(first + 1, FLAGS).ready();
    assert!(servers[second].wait_exit().success());
    assert_stored(conn, KEYS);
}

#[test]
fn all_servers_that_run_stop_together_and_keep_their_keys() {
    let site = Site::new();
    let mut servers = site.three(FLAGS);
    store(&mut servers[0].conn(), KEYS);
    for is_one_down in [false, true] {
        if is_one_down {
            servers[0].kill();
            servers[2].signal("TERM");
            servers[2].wait_logged(&[HELD]);
        }
        let running = if is_one_down { 1..2 } else { 0..3 };
        servers[running].iter().for_each(|server| server.signal("TERM"));
        servers[usize::from(is_one_down)..]
            .iter_mut()
            .for_each(|it| assert!(it.wait_exit().success()));
        servers = site.three(FLAGS);
        assert_stored(&mut servers[0].conn(), KEYS);
    }
}

#[test]
fn a_second_signal_or_a_lost_majority_ends_the_wait() {
    let site = Site::new();
    let mut servers = site.three(FLAGS);
    servers[0].kill();
    servers[2].signal("TERM");
    servers[2].wait_logged(&[HELD]);
    std::thread::sleep(Duration::from_secs(1));
    assert!(servers[2].terminate().success());
    assert!(servers[1].terminate().success());
    stop(Site::new().alone(FLAGS));
}

#[test]
fn a_full_server_without_a_standby_waits_although_a_majority_would_remain() {
    let (site, flags) = (Site::new(), format!("{FLAGS} --replicas 0 --maxmemory 4mb"));
    let mut servers = Vec::from(site.three(&flags));
    servers.extend([4, 5].map(|number| site.machine(number, &flags).ready()));
    site.wait_even_with(&[1, 2, 3, 4, 5], 0);
    let conn = &mut servers[0].conn();
    for number in 0..3000 {
        conn.args(&[b"SET", number.to_string().as_bytes(), &random_bytes(10_000)]);
    }
    servers[3].kill();
    servers[4].signal("TERM");
    servers[4].wait_logged(&[HELD, "the only copy of its keys"]);
    servers[3] = site.machine(4, &flags).ready();
    assert!(servers[4].wait_exit().success());
}
