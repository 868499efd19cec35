"""package.py DIR: installs what deploy/package has built there, runs it as its units say, and purges it."""

import shlex
import shutil
import socket
import subprocess
import sys
from pathlib import Path

from machine import WORK, enter, eventually, run

ETC = Path("/etc/larder")


def assignments(path):
    return dict(line.split("=", 1) for line in path.read_text().splitlines() if "=" in line and line[0] != "#")


class Unit:
    """Does what systemd does with a unit, except for its sandbox."""

    def __init__(self, role, folder="/lib/systemd/system"):
        path = Path(folder, "larder.service" if role == "server" else f"larder-{role}.service")
        run("systemd-analyze", "verify", "--recursive-errors=no", path)
        self.unit = unit = assignments(path)
        assert unit["Type"] == "notify"
        run("install", "-d", "-o", unit["User"], "-g", unit["Group"], f"/var/lib/{unit['StateDirectory']}")
        self.variables = dict(word.split("=", 1) for word in unit.get("Environment", "").split())
        name = unit.get("EnvironmentFile", "-")
        if Path(name.lstrip("-")).is_file() or name[0] != "-":
            self.variables |= assignments(Path(name.lstrip("-")))
        notify = WORK / f"{role}.notify"
        notify.unlink(missing_ok=True)
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(str(notify))
        self.socket.settimeout(30)
        notify.chmod(0o666)
        self.variables["NOTIFY_SOCKET"] = str(notify)
        self.process = self.execute("ExecStart")
        self.variables["MAINPID"] = str(self.process.pid)
        while b"READY=1" not in self.socket.recv(4096):
            pass
        self.socket.setblocking(True)
        subprocess.Popen("cat", stdin=self.socket, stdout=subprocess.DEVNULL)

    def execute(self, key):
        words = [self.variables.get(w.strip("${}")) if w[0] == "$" else w for w in shlex.split(self.unit[key])]
        account = {"user": self.unit["User"], "group": self.unit["Group"], "extra_groups": []}
        return subprocess.Popen([word for word in words if word], env=self.variables, cwd="/", **account)

    def stop(self):
        self.process.terminate()
        assert self.process.wait(60) == 0


def expect(reply, *words):
    found = run("redis-cli", *words)
    assert found == reply, found


def append(path, text):
    path.write_text(path.read_text() + text)


def alone(deb, role, file):
    node = Unit(role)
    expect("OK", "set", "greeting", "hello")
    append(ETC / file, "maxmemory 100mb\n")
    assert node.execute("ExecReload").wait() == 0
    eventually(lambda: expect("maxmemory\n104857600", "config", "get", "maxmemory"))
    run("dpkg", "--install", deb)
    node.stop()
    node = Unit(role)
    expect("hello", "get", "greeting")
    expect("maxmemory\n104857600", "config", "get", "maxmemory")
    run("redis-cli", "shutdown", "nosave")
    assert node.process.wait(60) == 0


def cluster_from_files():
    run("larder", "cluster", "keygen", "larder.key")
    Path("client.pass").write_text("secret\n")
    run("install", "-m", "640", "-g", "larder", "larder.key", "client.pass", ETC)
    stock = (ETC / "node.conf").read_text()
    append(ETC / "node.conf", "port 5000\ncluster-key-file /etc/larder/larder.key\njoin 127.0.0.1:16379\n")
    units = [Unit("coordinator"), Unit("node")]
    eventually(lambda: expect("OK", "set", "greeting", "again"))
    run("larder", "cluster", "stop")
    assert [unit.process.wait(60) for unit in units] == [0, 0]
    units = [Unit("node"), Unit("coordinator")]
    eventually(lambda: expect("again", "get", "greeting"))
    of_standby = (ETC / "standby.conf").read_text()
    append(ETC / "standby.conf", "join 127.0.0.1:16379\n")
    standby = Unit("standby")
    eventually(lambda: expect("1", "wait", "1", "100"))
    units[0].stop()
    expect("again", "get", "greeting")
    standby.stop()
    units[1].stop()
    # The next cluster must not remember the takeover.
    run("sh", "-c", "rm -r /var/lib/larder/*")
    (ETC / "standby.conf").write_text(of_standby)
    (ETC / "node.conf").write_text(stock)


def cluster_from_variables(prefix, folder):
    for role in "node", "standby", "coordinator":
        shutil.copy(f"{prefix}/share/doc/larder/deploy/{role}.env", ETC)
    units = [Unit("standby", folder), Unit("node", folder), Unit("coordinator", folder)]
    eventually(lambda: expect("OK", "-h", "10.0.0.3", "-a", "secret", "set", "greeting", "hello"))
    eventually(lambda: expect("1", "-h", "10.0.0.3", "-a", "secret", "wait", "1", "100"))
    for unit in units:
        unit.stop()


def main():
    folder = Path(sys.argv[1]).resolve()
    enter()
    (deb,), (tarball,), (sums,) = (folder.glob(pattern) for pattern in ("*.deb", "*.tar.gz", "*.sha256"))
    run("sha256sum", "--check", sums, cwd=folder)
    for address in "10.0.0.1", "10.0.0.3":
        run("ip", "address", "add", address, "dev", "lo")
    # Images of containers leave documentation out.
    Path("/etc/dpkg/dpkg.cfg.d/zz-all").write_text("path-include=*\n")
    run("dpkg", "--install", deb)
    assert (ETC.group(), ETC.stat().st_mode & 0o777) == ("larder", 0o750)
    assert "--maxmemory" in run("man", "larder-node")
    alone(deb, "server", "larder.conf")
    alone(deb, "node", "node.conf")
    cluster_from_files()
    cluster_from_variables("/usr", "/lib/systemd/system")

    run("dpkg", "--remove", "larder")
    assert (ETC / "node.conf").exists() and any(Path("/var/lib/larder/coordinator").iterdir())
    run("dpkg", "--purge", "larder")
    assert not Path("/var/lib/larder").exists() and not Path("/usr/bin/larder").exists()
    assert {file.name for file in ETC.iterdir()} == {"larder.key", "client.pass", "node.env", "standby.env", "coordinator.env"}

    run("tar", "-xf", tarball, "-C", "/usr/local", "--strip-components=1", "--no-overwrite-dir")
    cluster_from_variables("/usr/local", "/usr/local/share/doc/larder/deploy")
    shutil.copy("/usr/local/share/doc/larder/deploy/larder.conf", ETC)
    Unit("server", "/usr/local/share/doc/larder/deploy").stop()
    print("The package and the tarball work.")


main()
