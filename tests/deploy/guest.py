"""guest.py FOLDER PACKAGE: runs the files of deploy/ under systemd and Docker, in the guest that make-guest has made."""

import json
import shutil
import sys
import tempfile
import time
from pathlib import Path

from machine import DEPLOY
from qemu import Guest

LOGIN = "--password-file /run/secrets/client.pass"
MEMORY_MB = 384
# A Perl program that turns each 20,000 bytes of its input into a SET.
AS_SETS = r'BEGIN { $/ = \20000 } printf "*3\r\n\$3\r\nSET\r\n\$8\r\n%08d\r\n\$%d\r\n%s\r\n", $., length, $_'


def say(text):
    print(time.strftime("%T"), text, flush=True)


def store(guest, cli, prefix):
    """Writes keys without a TTL. Returns a function that checks them through a client."""
    assert guest.run(f"{cli} -e mset $(seq 1000 | sed 's/.*/{prefix}:& &/')") == "OK"

    def check(cli=cli):
        values = guest.wait_for(f"{cli} -e mget $(seq -f '{prefix}:%g' 1000)").split()
        assert values == [str(number + 1) for number in range(1000)], f"{len(values)} of 1000 keys are left"

    return check


def cut_power_under_writes(guest, cli):
    """Checks that the writes which were acknowledged just before a power cut are there afterwards."""
    guest.run(f"{cli} -e config set appendfsync always; setsid -f {cli} -r 1000000 incr busy >/dev/null 2>&1")
    guest.run(f"{cli} -e -r 200 incr counter")
    guest.cut_power()
    guest.boot()
    assert guest.wait_for(f"{cli} -e get counter") == "200"


def check_package(guest):
    say("Package: install, start and reload")
    guest.run("apt-get install -y /mnt/larder.deb; systemctl enable --now larder")
    assert guest.run("larder client ping") == "PONG"
    assert guest.run("ps -o user= -p $(systemctl show -P MainPID larder)") == "larder"
    check_keys = store(guest, "redis-cli", "first")
    guest.run("echo 'maxmemory 100mb' >>/etc/larder/larder.conf; systemctl reload larder")
    guest.wait_for("redis-cli config get maxmemory | grep 104857600")

    say("Package: a reboot keeps the keys, by a snapshot")
    guest.reboot()
    check_keys()

    say("Package: systemd restarts a server that was killed, but not after SHUTDOWN")
    guest.run("echo 'appendonly yes' >>/etc/larder/larder.conf; systemctl restart larder")
    check_more = store(guest, "redis-cli", "second")
    guest.run("redis-cli -e waitaof 1 0 0; systemctl kill --signal KILL larder")
    guest.wait_for("test $(systemctl show -P NRestarts larder) = 1")
    check_more()
    guest.run("redis-cli shutdown")
    guest.wait_for("test $(systemctl show -P ActiveState larder) = inactive")
    guest.run("systemctl start larder; sync")

    say("Package: a power cut")
    cut_power_under_writes(guest, "redis-cli")
    check_keys()
    check_more()

    say("Package: reinstalling restarts nothing, and purging stops the server")
    pid = guest.run("systemctl show -P MainPID larder")
    assert guest.run("dpkg -i /mnt/larder.deb >&2; systemctl show -P MainPID larder") == pid
    guest.run(f"apt-get purge -y larder; test ! -e /proc/{pid}; test ! -e /var/lib/larder")


def build_image(guest):
    say("Image: build the last stage, with the package's binary in place of the first stage")
    guest.run("""
        cp -r /mnt/deploy /root; cd /root
        dpkg-deb -x /mnt/larder.deb package; install -D package/usr/bin/larder built/source/target/dist/larder
        docker import /base.tar "$(sed -n 's/^FROM //p' deploy/Dockerfile | tail -1)"
        docker build -f deploy/Dockerfile -t larder --build-context build=built .""")


def start_container(guest, line):
    guest.run(f"docker run -d --name one {line}")
    guest.wait_for("docker inspect -f '{{.State.Health.Status}} {{.State.Status}}' one | grep -Ew 'healthy|exited'")
    assert guest.run("docker inspect -f '{{.State.Status}}' one") == "running"


def stop_container(guest):
    assert guest.run("docker stop one >&2; docker wait one; docker rm -v one >&2") == "0"


def check_image(guest):
    say("Image: the command of the manual")
    line = "-p 127.0.0.1:6379:6379 -e LARDER_REQUIREPASS=secret -v larder:/data --stop-timeout 600 larder"
    start_container(guest, line)
    check_keys = store(guest, "redis-cli -a secret", "first")
    stop_container(guest)
    start_container(guest, line)
    check_keys()
    stop_container(guest)

    for owner in 999, 0:
        say(f"Image: a volume that Redis has written as user {owner}, with each remedy that the error names")
        guest.run(f"""
            install -d -o {owner} -g {owner} /srv/{owner}; umask 077
            setpriv --reuid {owner} --regid {owner} --clear-groups redis-server --dir /srv/{owner} --daemonize yes""")
        guest.wait_for("redis-cli -e ping")
        check_keys = store(guest, "redis-cli", "first")
        guest.run("redis-cli shutdown save")
        line = f"-v /srv/{owner}:/data larder"
        _, user, _, chown, _ = guest.run(f"! docker run --rm {line} 2>&1").split("`")
        for flags in user, "":
            start_container(guest, f"{flags} {line} redis-server --save 60 1")
            check_keys("docker exec one redis-cli")
            stop_container(guest)
            guest.run(f"docker run --rm --user root {line} sh -c '{chown}'")

    say("Image: an included file decides bind, dir and metrics")
    guest.run(r"""
        mkdir /srv/conf; echo 'include /conf/more.conf' >/srv/conf/redis.conf
        printf 'bind 127.0.0.1\nport 7000\ndir /data/own\nmetrics no\nrequirepass secret\n' >/srv/conf/more.conf""")
    start_container(guest, "--read-only -v /srv/conf:/conf larder redis-server /conf/redis.conf")
    listening = guest.run("docker exec one awk '$4 == \"0A\" { print $2 }' /proc/net/tcp").split()
    assert listening and all(one.startswith("0100007F:") and not one.endswith(f"{9121:X}") for one in listening), listening
    assert guest.run("docker exec one ls /data") == "own"
    stop_container(guest)

    say("Image: redis_exporter has port 9121")
    guest.run("systemctl start prometheus-redis-exporter")
    guest.wait_for("curl -f http://127.0.0.1:9121/")
    start_container(guest, "--network host larder")
    guest.run("curl -f http://127.0.0.1:9121/metrics | grep -x 'redis_up 1'; systemctl stop prometheus-redis-exporter")
    stop_container(guest)


def check_compose(guest):
    compose = "cd /root/deploy; docker compose"
    first, second = (f"redis-cli -p {port} -a $(cat /root/deploy/secrets/client.pass)" for port in (6379, 6380))

    def wait_safe():
        for number in 1, 2, 3:
            guest.wait_for(f"docker exec larder-larder-{number}-1 larder cluster status {LOGIN} | grep 'May fail now: 1 machine'")
        guest.wait_for(f"docker exec larder-larder-1-1 larder cluster rebalance --nodes 3 {LOGIN}")

    def check_memory(restarts):
        containers = json.loads(guest.run("docker inspect larder-larder-{1,2,3}-1"))
        assert [one["RestartCount"] for one in containers] == restarts
        assert all(one["HostConfig"]["Memory"] == MEMORY_MB << 20 for one in containers)
        assert guest.run("grep oom_kill /proc/vmstat") == "oom_kill 0"
        peaks = (guest.run(f"awk '/VmHWM/ {{ print int($2 / 1024) }}' /proc/{one['State']['Pid']}/status") for one in containers)
        say(f"  peak resident memory: {', '.join(peaks)} of {MEMORY_MB} MB")

    def count_keys():
        return int(guest.wait_for(f"{second} -e dbsize"))

    say("Compose: up, and fill the cache")
    guest.run(f"""
        cd /root; mkdir -m 700 deploy/secrets
        docker run --rm larder cluster keygen > deploy/secrets/larder.key
        head -c 32 /dev/urandom | base64 > deploy/secrets/client.pass
        chmod 644 deploy/secrets/*
        sed -i 's/mem_limit: .*/mem_limit: {MEMORY_MB}m/' deploy/compose.yml
        {compose} up -d --wait""")
    wait_safe()
    # The three servers hold 90 % of one limit. Random bytes do not compress.
    guest.run(f"head -c {MEMORY_MB}M /dev/urandom | perl -ne '{AS_SETS}' | {first} --pipe --pipe-timeout 0")
    guest.run(f"{first} info stats | grep '^evicted_keys:[1-9]'")
    wait_safe()
    check_keys = store(guest, first, "first")
    time.sleep(5)
    keys = count_keys()
    check_memory([0, 0, 0])

    say(f"Compose: a server with a third of {keys} keys is killed, and Docker restarts it")
    guest.run("kill -KILL $(docker inspect -f '{{.State.Pid}}' larder-larder-1-1)")
    check_keys(second)
    wait_safe()
    assert count_keys() == keys, count_keys()
    check_memory([1, 0, 0])

    say("Compose: the containers are replaced one by one, as for an upgrade")
    for number in 1, 2, 3:
        guest.run(f"{compose} up -d --wait --force-recreate larder-{number}")
        guest.run(f"docker exec larder-larder-{number}-1 larder cluster status {LOGIN} | grep 'May fail now: 1 machine'")
    wait_safe()
    check_keys()
    assert count_keys() == keys, count_keys()
    check_memory([0, 0, 0])

    say("Compose: down and up")
    guest.run(f"{compose} down; {compose} up -d --wait")
    wait_safe()
    check_keys()
    assert count_keys() == keys, count_keys()
    check_memory([0, 0, 0])

    say("Compose: a reboot")
    guest.reboot()
    wait_safe()
    assert count_keys() == keys, count_keys()

    say("Compose: a power cut")
    cut_power_under_writes(guest, first)
    wait_safe()
    check_keys()
    # The two counters may have evicted a key each.
    assert count_keys() >= keys, count_keys()
    check_memory([0, 0, 0])


def main():
    folder, package = (Path(word).resolve() for word in sys.argv[1:])
    with tempfile.TemporaryDirectory(dir=folder) as work:
        files = Path(work) / "files"
        shutil.copytree(DEPLOY, files / "deploy", ignore=shutil.ignore_patterns("secrets"))
        shutil.copy(package, files / "larder.deb")
        guest = Guest(folder, Path(work), files)
        try:
            guest.boot()
            say(guest.run("systemd-detect-virt; dpkg-query -W systemd docker.io docker-compose").replace("\n", ", "))
            for step in check_package, build_image, check_image, check_compose:
                step(guest)
        except Exception:
            print((Path(work) / "console.log").read_text(errors="replace")[-2000:])
            print(guest.run("journalctl -n 50 -u larder; docker ps -aq | xargs -rtn 1 docker logs --tail 100 2>&1"))
            raise
        finally:
            guest.cut_power()


if __name__ == "__main__":
    main()
