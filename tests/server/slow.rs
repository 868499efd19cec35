//! A machine that is alive but slow is named, unless all are equally slow.

use super::*;
use crate::util::{http, wait_within};
use rustix::process::{Pid, Signal, kill_process};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

/// Lets a server run for 20 ms in every 200, until it is told to stop.
fn throttle(server: &Server, is_over: &AtomicBool) {
    let pid = Pid::from_raw(server.pid() as i32).unwrap();
    while !is_over.load(Relaxed) {
        kill_process(pid, Signal::STOP).unwrap();
        // With equal periods, servers would keep their order of running.
        std::thread::sleep(Duration::from_millis(fastrand::u64(150..210)));
        kill_process(pid, Signal::CONT).unwrap();
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Runs `watch` while these servers are slow.
fn while_slow(servers: &[Server], watch: impl FnOnce()) {
    struct Ending<'a>(&'a AtomicBool);
    impl Drop for Ending<'_> {
        fn drop(&mut self) {
            self.0.store(true, Relaxed);
        }
    }
    let is_over = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _ending = Ending(is_over);
        servers.iter().for_each(|server| drop(scope.spawn(move || throttle(server, is_over))));
        watch();
    });
}

fn named(site: &Site, number: usize) -> Vec<String> {
    let status = ask_overview(&site.addr(number)).unwrap();
    let slow =
        status["warnings"].as_array().unwrap().iter().filter(|it| it["kind"] == "slow_machine");
    slow.map(|it| it["machine"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn status_page_and_metrics_name_the_slow_machine() {
    let site = Site::new();
    let starting = [1, 2, 3].map(|it| site.machine(it, &format!("--metrics @{it}:7579")));
    let servers = starting.map(Starting::ready);
    site.wait_even(&[1, 2, 3]);
    for slow in [site.leader(), site.leader() % 3 + 1] {
        let (other, name) = (slow % 3 + 1, site.addr(slow));
        while_slow(&servers[slow - 1..slow], || {
            let is_named = || (1..=3).all(|number| named(&site, number) == [name.clone()]);
            wait_within("the warning", Duration::from_secs(15), is_named);
            let status = site.run(&format!("cluster status {}", site.addr(other))).out;
            assert!(status.contains(&format!("Warning: the machine {name}")), "{status}");
            let get = |path| http::get(&format!("{}:7579", site.host(other)), path);
            let sample = format!("larder_slow_machine{{machine=\"{name}\"}}");
            assert_eq!(get("/metrics").sample(&sample), Some(1.0));
            let advice = format!("the machine {name} answers much more slowly");
            assert!(get("/healthz").body.contains(&advice));
            wait_for("the page", || get("/page/live.json").body.contains(&advice));
        });
        wait_for("the end of the warning", || {
            (1..=3).all(|number| named(&site, number).is_empty())
        });
        site.wait_even(&[1, 2, 3]);
    }
    while_slow(&servers, || {
        let end = Instant::now() + Duration::from_secs(12);
        while Instant::now() < end {
            assert_eq!(named(&site, 1), [""; 0]);
        }
    });
}
