"""containers.py BINARY: runs what the Dockerfile, the Compose file and the Kubernetes manifests say, without an engine.

Each container is a process with the file's command line, variables, user, mounts and health check, in a read-only root
and a network namespace of its own. It gets a new address at each start. /etc/hosts stands in for DNS.
"""

import itertools
import json
import re
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import yaml
from machine import DEPLOY, PATH, WORK, enter, eventually, run

# The last instruction of each kind.
IMAGE = dict(re.findall(r"^([A-Z]+) (.*)", (DEPLOY / "Dockerfile").read_text().replace("\\\n", ""), re.M))
ENTRYPOINT, HEALTH = json.loads(IMAGE["ENTRYPOINT"]), json.loads(IMAGE["HEALTHCHECK"].split("CMD")[1])
SECRETS = WORK / "secrets"
KEYS = [f"key:{number}" for number in range(1000)]
hosts, numbers = {"localhost": "127.0.0.1"}, itertools.count(2)


def volume(name):
    path = WORK / "volumes" / name
    path.mkdir(parents=True)
    run("chown", IMAGE["USER"], path)
    return path


class Container:
    def __init__(self, names, command, variables, mounts, probes):
        self.name, self.names, self.command, self.mounts, self.probes = names[0], names, command, mounts, probes
        self.variables = {"PATH": PATH} | dict(word.split("=") for word in IMAGE["ENV"].split()) | variables

    def create(self):
        number = next(numbers)
        self.space, address = f"c{number}", f"10.88.0.{number}"
        run("sh", "-ec", f"""
            ip netns add {self.space}
            ip link add {self.space} master switch up type veth peer name eth0 netns {self.space}
            ip -n {self.space} address add {address}/24 dev eth0
            ip -n {self.space} link set eth0 up
            ip -n {self.space} link set lo up""")
        hosts.update(dict.fromkeys(self.names, address))
        Path("/etc/hosts.new").write_text("".join(f"{address} {name}\n" for name, address in hosts.items()))
        Path("/etc/hosts.new").rename("/etc/hosts")
        self.start()

    def inside(self, command):
        root = WORK / "root"
        system = {path: path for path in ("/usr", "/bin", "/lib", "/lib64", "/etc", "/proc", "/dev") if Path(path).exists()}
        script = f"mkdir -p {root}; mount -t tmpfs -o mode=755 tmpfs {root}\n"
        for target, source in (system | self.mounts).items():
            make = "mkdir -p" if Path(source).is_dir() else "install -D /dev/null"
            script += f"{make} {root}{target}; mount --rbind {source} {root}{target}\n"
        script += f"mount -o remount,ro {root}\n"
        script += f'exec chroot --userspec={IMAGE["USER"]} {root} env -C {IMAGE["WORKDIR"]} "$@"'
        return ["ip", "netns", "exec", self.space, "sh", "-ec", script, "sh", *command]

    def start(self):
        with open(WORK / f"{self.name}.log", "a") as log:
            self.process = subprocess.Popen(self.inside(self.command), env=self.variables, stdout=log, stderr=log)

    def execute(self, *command):
        return run(*self.inside(command), env=self.variables)

    def wait_healthy(self):
        eventually(lambda: [self.execute(*probe) for probe in self.probes])

    def wait_ended(self):
        assert self.process.wait(90) == 0, self.name

    def stop(self):
        self.process.terminate()
        self.wait_ended()

    def ask(self, *words):
        return run("redis-cli", "-e", "-h", self.name, "-a", "secret", *words)

    def operate(self, *words):
        return self.execute("larder", "cluster", *words, "--password-file", self.variables["LARDER_REQUIREPASS_FILE"])

    def store_keys(self):
        assert self.ask("mset", *(word for key in KEYS for word in (key, key))) == "OK"

    def check_keys(self):
        found = eventually(lambda: self.ask("mget", *KEYS)).split()
        assert found == KEYS, f"{len(found)} of {len(KEYS)} keys are left"


def compose():
    file = yaml.safe_load((DEPLOY / "compose.yml").read_text())
    for name, service in file["services"].items():
        mounts = {target: volume(source) for source, target in (one.split(":") for one in service["volumes"])}
        mounts |= {f"/run/secrets/{one}": WORK / file["secrets"][one]["file"] for one in service["secrets"]}
        yield Container([name], ENTRYPOINT + shlex.split(service["command"]), service["environment"], mounts, [HEALTH])


def pod(name, spec, objects):
    (container,) = spec["template"]["spec"]["containers"]
    assert objects["Service", spec["serviceName"]]["spec"]["publishNotReadyAddresses"]
    variables, fields = {}, {"metadata.name": name, "metadata.namespace": "cache"}
    fields["spec.nodeName"] = f"machine-{name[-1]}"
    for source in container["envFrom"]:
        variables |= objects["ConfigMap", source["configMapRef"]["name"]]["data"]
    for one in container["env"]:
        value = one.get("value") or fields[one["valueFrom"]["fieldRef"]["fieldPath"]]
        variables[one["name"]] = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], value)
    sources = {claim["metadata"]["name"]: volume(name) for claim in spec["volumeClaimTemplates"]}
    sources |= {one["name"]: SECRETS for one in spec["template"]["spec"]["volumes"] if "secret" in one}
    mounts = {one["mountPath"]: sources[one["name"]] for one in container["volumeMounts"]}
    host = f"{name}.{spec['serviceName']}"
    pages = (container[probe]["httpGet"] for probe in ("livenessProbe", "readinessProbe"))
    probes = [["curl", "--fail-with-body", f"http://{host}:{page['port']}{page['path']}"] for page in pages]
    command = container.get("command", ENTRYPOINT) + container.get("args", [])
    return Container([f"{host}.cache.svc", host], command, variables, mounts, probes)


def kubernetes():
    documents = yaml.safe_load_all((DEPLOY / "kubernetes.yml").read_text())
    objects = {(one["kind"], one["metadata"]["name"]): one for one in documents}
    for (kind, name), one in objects.items():
        if kind == "StatefulSet":
            yield from (pod(f"{name}-{number}", one["spec"], objects) for number in range(one["spec"]["replicas"]))


def check_image():
    print("Dockerfile: a node restarts with its keys")
    mounts = {path: volume("alone") for path in json.loads(IMAGE["VOLUME"])}
    node = Container(["alone"], ENTRYPOINT + json.loads(IMAGE["CMD"]), {"LARDER_REQUIREPASS": "secret"}, mounts, [HEALTH])
    for step in node.store_keys, node.check_keys:
        node.create()
        node.wait_healthy()
        assert node.execute("id", "-u") != "0"
        step()
        node.stop()


def check_cluster(title, members, restarts_always):
    first, second = members[:2]

    def three_voters():
        voters = second.operate("voters")
        assert len(re.findall(r"(leader|voter) +up", voters)) == 3, voters

    def three_pairs():
        status = json.loads(second.operate("status", "--json"))
        assert [pair["state"] for pair in status["standbys"]["pairs"]] == ["in-sync"] * 3, status
        assert not status["warnings"], status

    def settle():
        for member in members:
            member.wait_healthy()
        eventually(three_voters)
        eventually(lambda: second.operate("rebalance", "--nodes", "3"))
        eventually(three_pairs)

    def restart(member):
        member.wait_ended()
        member.start()

    print(f"{title}: the cluster forms, with its founder last")
    for member in reversed(members):
        member.create()
    settle()
    eventually(first.store_keys)
    assert first.ask("sentinel", "get-master-addr-by-name", "mymaster").split() == [first.name, "6379"]

    print(f"{title}: each member is replaced in turn")
    for member in reversed(members):
        member.stop()
        member.create()
        settle()
        first.check_keys()

    print(f"{title}: the cluster stops, and comes back with its keys")
    with ThreadPoolExecutor(len(members)) as pool:
        ended = pool.map(restart if restarts_always else Container.wait_ended, members)
        second.operate("stop")
        list(ended)
    for member in [] if restarts_always else members:
        member.create()
    settle()
    first.check_keys()

    print(f"{title}: a node crashes, with all members in its zone")
    crashed = members[2::3] if "LARDER_ZONE" in members[-1].variables else [members[3]]
    for member in crashed:
        member.process.kill()
        member.process.wait()
    first.check_keys()
    for member in crashed:
        member.create()
    settle()

    print(f"{title}: all members are told to stop at once")
    with ThreadPoolExecutor(len(members)) as pool:
        list(pool.map(Container.stop, members))
    for member in members:
        member.create()
    settle()
    first.check_keys()

    print(f"{title}: the founder crashes, and loses its volume")
    first.process.kill()
    first.process.wait()
    second.check_keys()
    first.mounts["/data"] = volume(f"empty-{title}")
    first.create()
    settle()
    first.check_keys()
    for member in members:
        member.process.kill()


def main():
    binary = Path(sys.argv[1]).resolve()
    enter()
    run("install", binary, IMAGE["COPY"].split()[-1])
    run("sh", "-ec", "ip link add switch up type bridge; ip address add 10.88.0.1/24 dev switch")
    Path("/etc/nsswitch.conf").write_text("hosts: files\n")
    SECRETS.mkdir()
    (SECRETS / "larder.key").write_text(run("larder", "cluster", "keygen"))
    (SECRETS / "client.pass").write_text("secret\n")
    try:
        check_image()
        check_cluster("Compose", list(compose()), restarts_always=False)
        check_cluster("Kubernetes", list(kubernetes()), restarts_always=True)
    except Exception:
        print(run("tail", "-n", "200", *WORK.glob("*.log")))
        raise


main()
