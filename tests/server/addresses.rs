//! The usual ways in which machines and pods are named and addressed.

use super::*;

const NAMES: &str = "10.77.0.1 m1\n10.77.0.2 m2\n10.77.0.3 m3\n";

/// Starts a server whose /etc/hosts has these lines. In them and in the flags, `#` is the number of its machine.
fn launch(site: &Site, number: usize, hosts: &str, flags: &str) -> Starting {
    site.visit(number);
    let own = |text: &str| text.replace('#', &number.to_string());
    let file = site.path(&format!("hosts-{number}"));
    // A later line with the same name would add its address.
    let mut lines: Vec<_> = own(hosts).lines().map(str::to_owned).collect();
    if hosts.starts_with("127.0.1.1") {
        lines.remove(number);
    }
    fs::write(&file, format!("127.0.0.1 localhost\n{}\n", lines.join("\n"))).unwrap();
    let line = format!(
        "server --port {PORT} --dir # --replicas 1 --maxmemory 50mb --cluster-key-file key --protected-mode no {flags}"
    );
    let (inner, mut command) = (site.command(&own(&line)), Command::new("unshare"));
    command.args(["--mount", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#]).arg(file);
    command
        .arg(inner.get_program())
        .args(inner.get_args())
        .current_dir(site.path(""))
        .env("RESOLV_MULTI", "on");
    let (server, lines) = Server::launch(&mut command);
    Starting(server, lines, site.addr(number))
}

/// Runs a test on a thread of its own, which ends on one of the machines.
fn on_network(test: impl FnOnce(&Site) + Send + 'static) {
    std::thread::spawn(|| test(&Site::with_network())).join().unwrap();
}

/// Checks that three servers form a cluster in which they have this host.
fn forms(site: &Site, hosts: &str, flags: &str, host: &str) -> [Server; 3] {
    let servers = [1, 2, 3].map(|it| launch(site, it, hosts, flags)).map(Starting::ready);
    let expected = ["1", "2", "3"].map(|it| format!("{}:{PORT} up 1 1 1", host.replace('#', it)));
    site.wait_listed(&[1, 2, 3], 1, &expected);
    store(&mut servers[0].conn(), 100);
    servers.iter().for_each(|it| assert_stored(&mut it.conn(), 100));
    servers
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn machines_that_may_bind_any_address() {
    on_network(|site| {
        for number in 1..=3 {
            site.visit(number);
            fs::write("/proc/sys/net/ipv4/ip_nonlocal_bind", "1").unwrap();
            // Docker gives each machine the same bridge.
            ip(&site.sides[number - 1], "addr add 172.17.0.1/32 dev lo");
        }
        forms(site, "", "--bind 0.0.0.0 --join @1,@2,@3", "10.77.0.#");
    });
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn machines_whose_own_names_are_loopback() {
    for (bind, host) in [("0.0.0.0", "m#"), ("@#", "10.77.0.#"), ("@# --cluster-announce m#", "m#")]
    {
        let (hosts, flags) =
            (format!("127.0.1.1 m#\n{NAMES}"), format!("--join m1,m2,m3 --bind {bind}"));
        on_network(move |site| drop(forms(site, &hosts, &flags, host)));
    }
    on_network(|site| {
        let mut server =
            launch(site, 1, &format!("127.0.1.1 m#\n{NAMES}"), "--join m1,m2,m3 --bind m1").0;
        assert_eq!(server.wait_exit().code(), Some(2));
        assert!(
            server.last_words().contains("listens on 127.0.1.1, which m2 cannot reach"),
            "{}",
            server.stderr()
        );
    });
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn a_pod_joins_by_the_name_of_a_headless_service() {
    on_network(|site| {
        let [first, second, _third] = forms(site, NAMES, "--bind 0.0.0.0 --join m1,m2,m3", "m#");
        drop(first);
        let hosts = format!("{NAMES}10.77.0.1 all\n10.77.0.2 all\n10.77.0.3 all\n");
        let _first = launch(site, 1, &hosts, "--bind 0.0.0.0 --join all").ready();
        site.wait_status(2, |it| machines(it).contains(&format!("{} up 1 1 1", site.addr(1))));
        assert_stored(&mut second.conn(), 100);
    });
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn machines_with_ipv6() {
    on_network(|site| drop(forms(site, "", "--bind :: 0.0.0.0 --join @1,@2,@3", "10.77.0.#")));
    on_network(|site| {
        for (at, side) in site.sides.iter().enumerate() {
            for (wire, peer) in [("next", (at + 1) % 3), ("previous", (at + 2) % 3)] {
                ip(
                    side,
                    &format!("addr add fd77::{} peer fd77::{} dev {wire} nodad", at + 1, peer + 1),
                );
            }
        }
        forms(site, "", "--bind 0.0.0.0 :: --join fd77::1,fd77::2,fd77::3", "[fd77::#]");
    });
}

#[test]
fn two_servers_with_one_address_are_an_error() {
    let site = Site::new();
    let mut servers = site.three("");
    store(&mut servers[0].conn(), 100);
    let mut fourth = site.machine(4, "--cluster-announce @2").0;
    assert_eq!(fourth.wait_exit().code(), Some(1));
    let (words, id) = (fourth.last_words(), servers[1].conn().cmd("SENTINEL MYID").text());
    assert!(
        words.contains(&format!("two servers announce {}", site.addr(2))) && words.contains(&id),
        "{words}"
    );
    assert!(servers[1].alive());
    site.wait_even(&[1, 2, 3]);
    assert_stored(&mut servers[1].conn(), 100);
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn machines_that_spell_one_address_differently_are_an_error() {
    for (join, announced) in [("m1,m2", "10.77.0.2"), ("10.77.0.1,10.77.0.2", "m2")] {
        on_network(move |site| {
            let flags = format!("--bind 0.0.0.0 --join {join}");
            let mut servers = [1, 2].map(|it| launch(site, it, NAMES, &flags)).map(Starting::ready);
            let mut third =
                launch(site, 3, NAMES, &format!("{flags} --cluster-announce {announced}")).0;
            assert_eq!(third.wait_exit().code(), Some(1));
            let words = third.last_words();
            assert!(
                words.contains("two servers announce") && words.contains("the one on 10.77.0.2"),
                "{words}"
            );
            assert!(servers.iter_mut().all(Server::alive));
        });
    }
}
