"""run.py BINARY CLIENT ACCESS: a client of Sentinel goes on while its coordinator is killed.

CLIENT is redis-py, predis, ioredis or node-redis; tests/applications/run installs the last two. ACCESS is password, user,
sentinel-port, tls (on a second port) or tls-cluster. A client adds each line that it reads to a set, and prints the size and
CLIENT INFO.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import redis

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[1] / "conformance"))

from servers import ROOT, Server, environment  # noqa: E402

BINARY, CLIENT, ACCESS = os.path.abspath(sys.argv[1]), *sys.argv[2:]
# As in production, all have the same ports. The stray coordinator belongs to no cluster, so it does not serve.
HOSTS = [f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}.{number}" for number in range(1, 6)]
*COORDINATORS, NODE, STRAY = HOSTS
PLAIN, TLS, MEMBERS, SENTINEL = 7379, 7380, 7381, 7390
PORT = TLS if ACCESS.startswith("tls") else PLAIN


def run(*words):
    return subprocess.run(words, env=environment(), capture_output=True, text=True).stdout


def wait_for(condition):
    while not condition():
        time.sleep(0.05)


def tls_flags():
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    names = ",".join(f"IP:{host}" for host in HOSTS)
    run(*f"{new} -subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign".split())
    run(*f"{new} -subj /CN=larder -keyout own.key -out own.crt -CA ca.crt -CAkey ca.key".split(),
        "-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={names}")
    files = "--tls-cert-file own.crt --tls-key-file own.key --tls-ca-cert-file ca.crt --tls-auth-clients no"
    return f"--tls-port {TLS} {files} --tls-cluster {'yes' if ACCESS == 'tls-cluster' else 'no'}"


def start(stack, host, flags):
    line = f"{'node' if host == NODE else 'coordinator'} {host}:{PLAIN} --cluster-addr {host}:{MEMBERS} {flags}"
    line += f" --cluster-key-file key --data-dir {host} --requirepass secret"
    if ACCESS == "sentinel-port" and host != NODE:
        line += f" --sentinel-port {SENTINEL}"
    if host != COORDINATORS[0]:
        line += f" --join {STRAY}:{MEMBERS + 1}" if host == STRAY else f" --join {COORDINATORS[0]}:{MEMBERS}"
    process = stack.enter_context(Server([BINARY, *line.split()], PLAIN, f"{host}.log").process)
    stack.callback(process.kill)
    return process


def connect(host):
    tls = {"ssl": True, "ssl_ca_certs": "ca.crt"} if PORT == TLS else {}
    return redis.Redis(host, PORT, password="secret", protocol=2, decode_responses=True, socket_timeout=30, **tls)


def knows(host, coordinators):
    """Returns whether a coordinator serves, and names just the others as Sentinels."""
    with connect(host) as client, contextlib.suppress(redis.ResponseError):
        others = {(one["ip"], one["port"]) for one in client.execute_command("SENTINEL SENTINELS", "mymaster")}
        master = client.execute_command("SENTINEL GET-MASTER-ADDR-BY-NAME", "mymaster")
        return master in [(one, PORT) for one in coordinators] and others == {(other, PORT) for other in coordinators if other != host}


def sees_three_voters(host):
    voters = run(BINARY, "cluster", "voters", f"{host}:{PLAIN}", "-a", "secret")
    return len(re.findall(r"(leader|voter) +up +0", voters)) == 3


def start_client(stack):
    login, seeds = {"password": "secret"}, [STRAY]
    if ACCESS == "user":
        rules = "app on >other ~* &* +@read +@write +@connection +@pubsub +info +sentinel"
        connect(COORDINATORS[0]).execute_command("ACL", "SETUSER", *rules.split())
        login, seeds = {"username": "app", "password": "other"}, []
    if CLIENT == "redis-py":
        command, seeds = [sys.executable, HERE / "client.py"], seeds + COORDINATORS
    elif CLIENT == "predis":
        command, seeds = ["php", HERE / "client.php"], COORDINATORS
    else:
        # These learn of the other coordinators. Node looks for packages in the folders above a program.
        os.symlink(ROOT / "target/applications/package/node_modules", "node_modules")
        command, seeds = ["node", shutil.copy(HERE / "client.mjs", ".")], seeds + COORDINATORS[:1]
    port = SENTINEL if ACCESS == "sentinel-port" else PORT
    settings = {"library": CLIENT, "hosts": seeds, "port": port, "login": login, "ca": PORT == TLS and "ca.crt"}
    client = subprocess.Popen([*command, json.dumps(settings)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    stack.callback(client.kill)
    return client


def write(client, numbers):
    """Lets the client write, and returns its coordinator."""
    for number in numbers:
        print(number, file=client.stdin, flush=True)
        line = client.stdout.readline()
        assert line.startswith(f"{number} "), f"the set should have {number} members: {line!r}"
    return re.search(rf"laddr=([\d.]+):{PORT} ", line)[1]


def time_out(*_):
    print(run("tail", *Path().glob("*.log")))
    raise AssertionError("this takes too long")


def main(stack):
    os.chdir(stack.enter_context(tempfile.TemporaryDirectory()))
    run(BINARY, "cluster", "keygen", "key")
    flags = tls_flags() if PORT == TLS else ""
    servers = {host: start(stack, host, flags) for host in HOSTS}
    wait_for(lambda: all(knows(host, COORDINATORS) and sees_three_voters(host) for host in COORDINATORS))
    with contextlib.suppress(redis.exceptions.MasterDownError):
        named = connect(STRAY).execute_command("SENTINEL GET-MASTER-ADDR-BY-NAME", "mymaster")
        sys.exit(f"a coordinator that does not serve replies {named}")
    client = start_client(stack)
    first = write(client, range(1, 50))
    servers[first].kill()
    servers[first].wait()
    began, left = time.monotonic(), [host for host in COORDINATORS if host != first]
    assert write(client, range(50, 100)) in left
    print(f"{CLIENT} with {ACCESS}: ok after {time.monotonic() - began:.1f} s")
    wait_for(lambda: all(knows(host, left) for host in left))


signal.signal(signal.SIGALRM, time_out)
signal.alarm(90)
with contextlib.ExitStack() as cleanup:
    main(cleanup)
