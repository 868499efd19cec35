#!/usr/bin/env python3
"""Records what a build of Larder promises to later ones.

record.py names PROGRAM              prints the names that programs may rely on
record.py data PROGRAM DIR NET N     lets a node and N coordinators at NET.1, NET.2, ... write DIR
record.py stored PROGRAM DIR NET     lets nodes, `up` and a cluster store keys, users and settings below DIR
record.py servers PROGRAM DIR NET    does the same with `larder server`, alone and as three, and takes a backup
"""

import contextlib
import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("LARDER_")}
NODE = "--maxmemory 64mb"
METRICS = "--metrics 127.0.0.1:0"
ADMIN, APP = "--no-auth-warning -a secret", "--no-auth-warning --user app --pass 'two words'"
WRITES = r"""
ACL SETUSER app on '>two words' ~app:* %R~string &news +@read +set -keys (+lpush ~list)
ACL SETUSER idle off
CONFIG SET maxmemory-policy volatile-lfu notify-keyspace-events Ex slowlog-max-len 7
CONFIG SET noevict-prefixes bull: noevict-databases 5
MSET string 'two words' number 42 app:1 one bull:1 job
SET expiring v PXAT 4000000000123
-n 5 SET elsewhere five
RPUSH list a b c
HSET hash kept 1 expiring 2
HPEXPIREAT hash 4000000000456 FIELDS 1 expiring
SADD set x y z
GEOADD places 13.36 38.11 Palermo
PFADD visitors a b c
XADD stream 1-1 field value
XGROUP CREATE stream group 0
XREADGROUP GROUP group consumer STREAMS stream >
EVAL "for i = 1, 1000 do redis.call('zadd', KEYS[1], i / 4, i) redis.call('set', 'key:' .. i % 100, i) end" 1 ranks
FUNCTION LOAD "#!lua name=lib NEWLINE redis.register_function('seven', function() return 7 end)"
EVAL "redis.call('set', KEYS[1], string.rep('long enough for a compressed round ', 400))" 1 long
FT.CREATE notes PREFIX 1 note: SCHEMA title TEXT WEIGHT 2 tags TAG year NUMERIC SORTABLE at GEO v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2
FT.CREATE carts ON JSON PREFIX 1 cart: SCHEMA $.name AS name TAG $.v AS v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC COSINE
HSET note:1 title 'running dogs' tags a,b year 2001 at 13.36,38.11 v AAAABBBB
HSET note:2 title 'a dog sleeps' tags b year 1999 at 15.08,37.50 v CCCCDDDD
JSON.SET cart:1 $ '{"name":"Ann","items":[{"price":3.5},{"price":9007199254740993}],"note":"café","v":[1,0]}'
JSON.SET cart:2 $ '{"name":"Bo","items":[],"gift":null,"v":[1,4]}'
JSON.ARRAPPEND cart:2 $.items '{"price":-1e300}' true
JSON.NUMINCRBY cart:1 $.items[0].price 1
PEXPIREAT cart:2 4000000000789
BF.RESERVE seen 0.001 50 EXPANSION 2
EVAL "for i = 1, 200 do redis.call('bf.add', KEYS[1], i) end" 1 seen
BF.INSERT fixed CAPACITY 10 NONSCALING ITEMS a b
"""
READS = r"""
DBSIZE
MGET string number app:1 bull:1 key:0 key:1 key:2 key:3 key:4 key:99
PEXPIRETIME expiring
-n 5 GET elsewhere
LRANGE list 0 -1
HGETALL hash
HPEXPIRETIME hash FIELDS 2 kept expiring
SORT_RO set ALPHA
GEOHASH places Palermo
PFCOUNT visitors
XRANGE stream - +
XPENDING stream group
ZRANGE ranks 498 501 WITHSCORES
ZCARD ranks
FCALL seven 0
FUNCTION LIST
ACL LIST
CONFIG GET maxmemory-policy
CONFIG GET notify-keyspace-events
CONFIG GET slowlog-max-len
CONFIG GET noevict-prefixes
CONFIG GET noevict-databases
GETRANGE long 13900 -1
JSON.GET cart:1
JSON.GET cart:2
PEXPIRETIME cart:2
BF.MEXISTS seen 1 50 51 200 201 202
BF.INFO seen FILTERS
BF.CARD seen
BF.INFO fixed CAPACITY
BF.MEXISTS fixed a b c
FT.SEARCH notes dog SORTBY year NOCONTENT
FT.SEARCH notes '@tags:{a} @at:[13 38 100 km]' RETURN 1 title
FT.SEARCH notes '*=>[KNN 1 @v $q]' PARAMS 2 q CCCCDDDE NOCONTENT DIALECT 2
FT.SEARCH carts '@name:{ann}' NOCONTENT
FT.SEARCH carts '*=>[KNN 1 @v $q]' PARAMS 2 q AAAABBBB NOCONTENT DIALECT 2
"""


def run(*words):
    return subprocess.run(words, env=ENVIRONMENT, check=True, capture_output=True, text=True).stdout


def ask(address, *words):
    return run("redis-cli", "-u", f"redis://{address}", *words)


def wait_for(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "the cluster does not settle"
        time.sleep(0.05)


@contextlib.contextmanager
def server(program, line, folder, waits=True):
    """Runs a server. Yields the addresses that it prints, by the first word of their line, and its `process`."""
    words = [program, *line.split()]
    with subprocess.Popen(words, cwd=folder, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as process:
        try:
            addresses = {"process": process}
            for printed in process.stdout if waits else []:
                if printed.startswith("Ready"):
                    break
                if address := re.search(r"127[.\d]+:\d+", printed):
                    addresses.setdefault(printed.split()[0], address[0])
            yield addresses
        finally:
            process.kill()


def options(program, *command):
    """Yields the subcommands, flags and variables of a command, from its help."""
    text, name = run(program, *command, "--help"), " ".join(("larder", *command))
    for flags in re.findall(r"^ {2,6}(-\w\b)?(?:, )?(--[\w-]+)?", text, re.MULTILINE):
        yield from ((f"flag of {name}", flag) for flag in flags if flag)
    for variable in re.findall(r"\[env:\s+(\w+)", text):
        yield f"variable of {name}", variable
    listed = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    for subcommand in set(re.findall(r"^  (\w+)", listed, re.MULTILINE)) - {"help"}:
        yield f"subcommand of {name}", subcommand
        yield from options(program, *command, subcommand)


def paths(value, prefix=""):
    """Yields the paths to all keys of a JSON value."""
    if isinstance(value, list):
        for element in value:
            yield from paths(element, f"{prefix}[]")
    elif isinstance(value, dict):
        for key, inner in value.items():
            yield f"{prefix}.{key}"
            yield from paths(inner, f"{prefix}.{key}")


def served(program, role, address, metrics):
    """Yields the names that a running server shows."""
    wait_for(lambda: ask(address, "SET", "a:big", "x" * 100_000, "EX", "1000") == "OK\n")
    ask(address, "CONFIG", "SET", "slowlog-log-slower-than", "0")
    ask(address, "INCR", "a:big")
    # Statistics about keys are sampled.
    run("redis-benchmark", "-u", f"redis://{address}", "-n", "20000", "-P", "100", "-c", "1", "SET", "a:hot", "x")
    yield from (("command", name) for name in ask(address, "COMMAND", "LIST").split())
    for name in ask(address, "CONFIG", "GET", "*").splitlines()[::2]:
        yield f"CONFIG of {role}", name
    for name, value in re.findall(r"^([^#:\s]+):(.*)", ask(address, "INFO", "everything"), re.MULTILINE):
        # Which commands and errors are listed depends on what has happened.
        name = re.sub(r"^(cmdstat|errorstat|latency_percentiles_usec)_.*", r"\1_*", name)
        yield f"INFO of {role}", name
        yield from ((f"INFO of {role}", f"{name}.{part}") for part in re.findall(r"([\w.]+)=", value))
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{metrics}/metrics") as page:
        for name, labels in re.findall(r"^(\w+)(.*)", page.read().decode(), re.MULTILINE):
            yield f"metric of {role}", name
            yield from ((f"metric of {role}", f"{name}.{label}") for label in re.findall(r'(\w+)="', labels))
    for path in paths(json.loads(run(program, "stats", address, "--json"))):
        # Other errors occur only if a request arrives before the node has its slots.
        if not path.startswith(".errors.") or path == ".errors.ERR":
            yield f"stats of {role}", path


def names(program):
    found = set(options(program))
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:

        def start(role, flags):
            return stack.enter_context(server(program, f"{role} 127.0.0.1:0 {METRICS} {flags}", folder))

        run(program, "cluster", "keygen", f"{folder}/key")
        member = "--cluster-key-file key --cluster-addr 127.0.0.1:0"
        first = start("coordinator", f"{member} --data-dir data")
        for name, role, addresses in [
            ("a lone node", "node", start("node", NODE)),
            ("a member node", "node", start("node", f"{NODE} {member} --join {first['member']}")),
            ("a coordinator", "coordinator", first),
        ]:
            found.update(served(program, name, addresses[role], addresses["metrics"]))
        host = f"127.231.{os.getpid() % 256}.1"
        stack.enter_context(server(program, f"server --bind {host} --port 7351 --metrics {host}:7352 --dir own {NODE}", folder))
        found.update(served(program, "a server", f"{host}:7351", f"{host}:7352"))
        status = json.loads(run(program, "cluster", "status", f"{host}:7351", "--json"))
        found.update(("status of a server", path) for path in paths(status))
    for kind in sorted({kind for kind, _ in found}):
        print(f"{kind}:", *sorted(name for of, name in found if of == kind))


def data(program, folder, net, count):
    folder, count, first = Path(folder), int(count), f"{net}.1:7351"
    folder.mkdir(parents=True)
    run(program, "cluster", "keygen", folder / "key")

    def line(role, number):
        join = f" --join {net}.1:17351" if number > 1 else ""
        return f"{role} {net}.{number}:7351 --cluster-key-file key --data-dir {role}-{number}{join}"

    def overview():
        return json.loads(ask(first, "LARDER", "CLUSTER"))

    def voters():
        return [voter for voter in (overview()["status"].get("group") or {}).get("voters", []) if voter["is_voter"]]

    lines = [line("coordinator", number + 1) for number in range(count)] + [f"{line('node', 8)} {NODE}"]
    with contextlib.ExitStack() as stack:
        for member in lines:
            stack.enter_context(server(program, member, folder))
        wait_for(lambda: ask(first, "SET", "a", "1") == "OK\n" and (count == 1 or len(voters()) == count))
        # A node comes and goes until the log is long enough for a snapshot.
        while count > 1 and len(list(folder.glob("*/group/snapshot.json"))) < count:
            with server(program, f"node {net}.9:7351 --cluster-key-file key --join {net}.1:17351 {NODE}", folder):
                run(program, "cluster", "rebalance", first, "--nodes", "2")
                run(program, "cluster", "leave", f"{net}.9:7351", first)
        wait_for((folder / "node-8/coordinators.json").exists)
        (folder / "cluster.json").write_text(json.dumps({"members": lines, "overview": overview()}) + "\n")


def store(program, folder, lines, files, last, reads):
    """Lets servers write their files. Records what the first one replies, and stops them with the last request, or KILL."""
    folder.mkdir(parents=True)
    for name, text in files.items():
        (folder / name).write_text(text)
    if len(lines) > 1:
        run(program, "cluster", "keygen", folder / "key")
    with contextlib.ExitStack() as stack:
        machine = re.match(r"server --bind (\S+) --port (\d+)", lines[0])
        servers = [stack.enter_context(server(program, line, folder, waits=not machine)) for line in lines]
        # No server is ready before all have started.
        for one in servers if machine else []:
            next(printed for printed in one["process"].stdout if printed.startswith("Ready"))
        host, port = machine.groups() if machine else (servers[0].get("coordinator") or servers[0]["node"]).split(":")

        def words(line):
            return [word.replace("NEWLINE", "\n") for word in shlex.split(line)]

        def send(line):
            return run("redis-cli", "-h", host, "-p", port, *words(line))

        if len(lines) > 1:
            wait_for(lambda: send(f"{ADMIN} LARDER CLUSTER").count('"in-sync"') == (3 if machine else 2))
        if machine:
            run(program, "cluster", "rebalance", f"{host}:{port}", "--nodes", str(len(lines)), "-a", "secret")
        for line in [*WRITES.strip().splitlines(), *last[:-1]]:
            reply = send(f"{ADMIN} {line}")
            assert not re.match(r"ERR|TRYAGAIN|CLUSTERDOWN|SEARCH_", reply), (line, reply)
        asked = [f"{ADMIN} {line}" for line in [*READS.strip().splitlines(), *reads]]
        asked += [f"{APP} GET app:1", f"{APP} GET number", "GET number"]
        stop = f"{ADMIN} {last[-1]}"
        record = {"members": lines, "replies": [[words(line), send(line)] for line in asked], "stop": words(stop)}
        (folder / "stored.json").write_text(json.dumps(record) + "\n")
        if last[-1] == "KILL":
            run(program, "backup", folder / "cache.backup", f"{host}:{port}", "-a", "secret")
            return
        send(stop)
        assert all(one["process"].wait(60) == 0 for one in servers)


def stored(program, folder, net):
    folder = Path(folder)
    file = "# Kept by CONFIG REWRITE.\nbind {}\nport 7351\nmaxmemory 64mb\nsnapshot-dir snapshots\nrequirepass secret\n"
    files = {"larder.conf": file.format(f"{net}.1") + "aclfile users.acl\n", "users.acl": "user idle on\n"}
    store(program, folder / "node", ["node larder.conf"], files, ["ACL SAVE", "CONFIG REWRITE", "SHUTDOWN"], [])
    files = {"larder.conf": file.format(f"{net}.10")}
    store(program, folder / "users", ["node larder.conf"], files, ["CONFIG REWRITE", "SHUTDOWN"], [])
    files = {"larder.conf": file.format(f"{net}.2") + "metrics no\n"}
    store(program, folder / "up", ["up larder.conf"], files, ["CONFIG REWRITE", "SHUTDOWN"], [])

    def line(role, number, flags):
        join = f"--join {net}.3:17351" if number > 3 else "--colocate bull: --atomicity strict"
        common = f"--cluster-key-file key --requirepass secret --data-dir {role}-{number}"
        return f"{role} {net}.{number}:7351 {common} {join} {flags}".strip()

    lines = [line("coordinator", number, "") for number in (3, 4, 5)]
    for number, flag in [(6, ""), (7, ""), (8, "--standby"), (9, "--standby")]:
        lines.append(line("node", number, f"{NODE} --snapshot-dir snapshots-{number} {flag}"))
    reads = ["CONFIG GET colocate", "CONFIG GET atomicity", "LARDER SETTINGS"]
    store(program, folder / "parked", lines, {}, ["LARDER STOP"], reads)


def fill(program, folder, line):
    """Writes more hashes than fit into the memory of a server that has the default policy, and stops it."""
    folder.mkdir(parents=True)
    with server(program, line, folder) as started:
        address = f"{line.split()[2]}:7351"
        # Only small hashes go to disk.
        fields = [word for field in range(12) for word in (str(field), "x" * 60)]
        for number in range(1600):
            ask(address, "HSET", f"user:{number}", *fields)
        (folder / "stored.json").write_text(json.dumps({"members": [line], "keys": ask(address, "DBSIZE")}) + "\n")
        ask(address, "SHUTDOWN")
        assert started["process"].wait(60) == 0


def machines(program, folder, net):
    for name, numbers, flags, last in [
        ("server-stopped", [1], "", ["SHUTDOWN"]),
        ("server-killed", [2], "--appendonly yes --appendfsync always", ["KILL"]),
        ("three-stopped", [3, 4, 5], "", ["LARDER STOP"]),
        ("three-killed", [6, 7, 8], "--appendonly yes --appendfsync always", ["KILL"]),
    ]:
        if len(numbers) > 1:
            flags += " --replicas 1 --cluster-key-file key --join " + ",".join(f"{net}.{number}" for number in numbers)
        flags = f"{NODE} --requirepass secret --metrics no {flags.strip()}".strip()
        lines = [f"server --bind {net}.{number} --port 7351 --dir {number} {flags}" for number in numbers]
        store(program, Path(folder) / name, lines, {}, last, [])
    for name, number, flags in [("server-full", 9, ""), ("server-on-disk", 10, " --maxdisk 64mb")]:
        flags = f"--maxmemory 1mb --compression no --metrics no{flags}"
        fill(program, Path(folder) / name, f"server --bind {net}.{number} --port 7351 --dir 1 {flags}")
    # These files only hold disk space, and a server makes them again.
    for reserve in Path(folder).rglob("reserve"):
        reserve.unlink()


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    modes = {"names": names, "data": data, "stored": stored, "servers": machines}
    modes[sys.argv[1]](os.path.abspath(sys.argv[2]), *sys.argv[3:])
