#!/usr/bin/env python3
"""Sends random commands to the redis-server that is first in PATH, imports it in each way, and compares the target with
a redis-server that has got the same: as a replica, or from the files. Rounds take turns with the kinds of sources, and
with a node and a cluster. The exit code is 1 if something differs."""

import argparse
import contextlib
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True  # No __pycache__ beside the sources.

import grammar  # noqa: E402
from comparing import ACTIONS  # noqa: E402
from resp import Connection, Typed, encode, show  # noqa: E402
from servers import BINARY, HOST, Server, free_ports, larder_command, redis_command  # noqa: E402

KINDS = ("master", "replica", "directory", "directory of commands", "single file", "dump", "snapshot", "scan")
PATIENCE_SECONDS = 60
# Commands whose replies differ from run to run, or whose form changes on the way to a replica. A source that lacks one
# refuses it.
MORE = """
SELECT 0|1|2|2|15
MOVE key 2|15
SWAPDB 0|2 1|15
COPY key key DB 2 REPLACE
PEXPIRE key 1|20
SET string value PX 20
SPOP set [count]
XADD stream [NOMKSTREAM] (MAXLEN ~ count|MINID ~ id) [LIMIT 0|LIMIT 100] newid field value
XADD stream LIMIT 10 [KEEPREF|DELREF|ACKED] MAXLEN ~ count newid LIMIT 5
XTRIM stream MAXLEN ~ count [LIMIT 100]
HEXPIRE hash seconds [NX|XX|GT|LT] FIELDS #field
HEXPIRE hash seconds FIELDS #field NX|XX|GT|LT
HEXPIRE hash FIELDS #field seconds
HPEXPIRE hash 20 FIELDS #field
HGETEX hash (EX seconds|PERSIST) FIELDS #field
HGETEX hash FIELDS #field (EX seconds|PERSIST)
HSETEX hash [FNX|FXX] [EX seconds|PX 20|KEEPTTL] FIELDS 1 field value
HSETEX hash FIELDS 1 field value [EX seconds|KEEPTTL] [FNX|FXX]
HGETDEL hash FIELDS #field
"""


def wait_for(what, is_so):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not is_so():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.02)


def info(connection):
    return dict(line.split(":", 1) for line in connection.ask("INFO").decode().split() if ":" in line)


def fields(reply):
    return dict(zip(reply[::2], reply[1::2], strict=True))


def stream(ask):
    about = fields(ask("XINFO", "STREAM", "@", "FULL", "COUNT", 0))
    groups = [
        (group[b"name"], group[b"last-delivered-id"], group[b"pending"], [fields(one)[b"name"] for one in group[b"consumers"]])
        for group in map(fields, about[b"groups"])
    ]
    # Each server has its own times of delivery, if a command does not name them.
    groups = [(*names, [(entry, who, count) for entry, who, _, count in pending], consumers) for *names, pending, consumers in groups]
    return about[b"entries"], about[b"last-generated-id"], about[b"entries-added"], groups


def groups_of(value):
    kind, _, content = value
    return content[-1] if kind == "stream" else []


def value(connection, key, has_field_ttls):
    def ask(*words):
        return connection.ask(*(key if word == "@" else word for word in words))

    kind = ask("TYPE", "@")[1].decode()
    if kind == "hash":
        pairs = sorted(fields(ask("HGETALL", "@")).items())
        names = [name for name, _ in pairs]
        # A server may keep a hash for a moment after its last field has expired.
        content = pairs and (pairs, has_field_ttls and ask("HPEXPIRETIME", "@", "FIELDS", len(names), *names))
    elif kind == "zset":
        content = [(name, float(score)) for name, score in fields(ask("ZRANGE", "@", 0, -1, "WITHSCORES")).items()]
    elif kind == "string" and ask("GETRANGE", "@", 0, 3) == b"HYLL":
        content = ["count", ask("PFCOUNT", "@")]
    else:
        read = {"string": lambda: [ask("GET", "@")], "list": lambda: ask("LRANGE", "@", 0, -1), "none": list}
        content = {**read, "set": lambda: sorted(ask("SMEMBERS", "@")), "stream": lambda: stream(ask)}[kind]()
    return content and (kind, ask("PEXPIRETIME", "@"), content)


def contents(port, has_field_ttls):
    connection, found = Connection(port), {}
    for db in range(16):
        connection.ask("SELECT", db)
        found |= {(db, key): value(connection, key, has_field_ttls) for key in connection.ask("KEYS", "*")}
    return {name: value for name, value in found.items() if value}


class Round:
    """A master with its replica, and a target."""

    def __init__(self, seed, binary, folder, stack):
        self.random, self.binary, self.folder, self.stack = random.Random(seed), binary, folder, stack
        self.kind, self.is_cluster = KINDS[seed % len(KINDS)], seed // len(KINDS) % 2 == 1
        preamble = "no" if self.kind == "directory of commands" else "yes"
        self.master = self.redis("master", "--appendonly", "yes", "--aof-use-rdb-preamble", preamble, "--aof-timestamp-enabled", "yes")
        self.replica = self.redis("replica", "--replicaof", HOST, self.master.port)
        # A master does not tell its replicas and its log of all consumers and pending entries that its snapshots have.
        self.oracle = self.replica if self.kind in ("master", "replica") else self.master
        port = free_ports(4)
        command = larder_command(binary, "coordinator" if self.is_cluster else "node", port)
        self.target = stack.enter_context(Server(command, port, folder / "larder.log"))
        self.client = Connection(self.master.port)
        wait_for("the replica is in sync", lambda: self.client.ask("WAIT", 1, 50) == 1)
        rows = [row for row in grammar.read_table() if row.how not in ACTIONS]
        self.groups = [rows, [row for row in rows if row.fills], [grammar.Row("more", f"{line} : exact") for line in MORE.strip().splitlines()]]
        self.draw = grammar.Draw(self.random, rows, False, grammar.PREFIXES)

    def redis(self, name, *options):
        port = free_ports(1)
        (self.folder / name).mkdir(exist_ok=True)
        options += ("--repl-diskless-sync", self.random.choice(("yes", "no")), "--repl-diskless-sync-delay", 0)
        options += ("--repl-ping-replica-period", 1, "--stream-node-max-entries", 3)
        return self.stack.enter_context(Server([*redis_command(port), *map(str, options)], port, self.folder / name / "log"))

    def write(self, count, db=None, has_streams=True):
        """Sends random commands. With `db`, they go to that database, and no SELECT reaches the replicas among them."""
        rows = [self.random.choice(group) for group in self.random.choices(self.groups, (6, 2, 2), k=count)]
        rows = [row for row in rows if has_streams or "stream" not in row.kinds]
        commands = [self.draw.command(row) for row in rows if db is None or row.name not in ("SELECT", "PEXPIRE")]
        if db is None and self.random.random() < 0.3:
            commands = [[b"MULTI"], *commands[:10], [b"EXEC"], *commands[10:]]
        if db is not None:
            commands = [[b"SELECT", b"%d" % db], *commands, [b"INCR", b"counter"]]
        self.client.send(b"".join(map(encode, commands)))
        self.client.receive()
        payload = self.client.ask("DUMP", self.draw.key("list"))
        if not isinstance(payload, Typed):
            self.client.ask("RESTORE-ASKING", self.draw.key("list"), 0, payload, "REPLACE")

    def settle(self):
        """Waits until the short TTLs have run out, and the replica has all writes."""
        time.sleep(0.3)
        self.client.ask("INCR", "counter")
        wait_for("the replica has all writes", lambda: info(Connection(self.replica.port))["master_repl_offset"] == info(self.client)["master_repl_offset"])

    def start(self, source, *flags):
        log = self.stack.enter_context(open(self.folder / "import.log", "wb"))
        command = [self.binary, "import", source, f"{HOST}:{self.target.port}", "--timeout-ms", "30000", *flags]
        process = self.stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
        self.stack.callback(process.kill)
        return process

    def said(self):
        return (self.folder / "import.log").read_text()

    def follow(self, source):
        self.write(20, db=2)
        self.settle()
        if source is self.master:
            # The importer begins with a snapshot, so the replica must too.
            self.client.ask("DEBUG", "CHANGE-REPL-ID")
            self.client.ask("CLIENT", "KILL", "TYPE", "replica")
            wait_for("the replica is in sync again", lambda: self.client.ask("INCR", "counter") and self.client.ask("WAIT", 1, 50) == 1)
        importer = self.start(f"redis://{HOST}:{source.port}", "--follow")

        def has_snapshot():
            self.write(5, db=2, has_streams=False)
            return "Following" in self.said() or importer.poll() is not None

        wait_for("the snapshot is loaded", has_snapshot)
        self.write(20, db=2)
        for _ in range(20):
            self.write(100)
        self.settle()
        importer.send_signal(signal.SIGINT)
        return importer

    def copy(self):
        self.client.ask("BGREWRITEAOF")
        wait_for("the log is rewritten", lambda: info(self.client)["aof_rewrite_in_progress"] == "0")
        for _ in range(20):
            self.write(100)
        self.settle()
        home, url = self.folder / "master", f"redis://{HOST}:{self.master.port}"
        self.client.ask("SAVE")
        # No further command is appended while the files are read.
        self.client.ask("CONFIG", "SET", "appendonly", "no")
        if self.kind in ("directory", "directory of commands", "single file"):
            shutil.copytree(home / "appendonlydir", self.folder / "restarted/appendonlydir")
            self.oracle = self.redis("restarted", "--appendonly", "yes")
        if self.kind == "single file":
            parts = sorted((home / "appendonlydir").glob("*.[0-9]*.*"), key=lambda path: "incr" in path.name)
            (home / "appendonly.aof").write_bytes(b"".join(path.read_bytes() for path in parts))
        sources = {"single file": [home / "appendonly.aof"], "dump": [home / "dump.rdb"], "snapshot": [url], "scan": [url, "--scan"]}
        return self.start(*sources.get(self.kind, [home / "appendonlydir"]))

    def play(self):
        """Returns what differs, and the number of keys."""
        for _ in range(10):
            self.write(100)
        followed = {"master": self.master, "replica": self.replica}.get(self.kind)
        importer = self.follow(followed) if followed else self.copy()
        if importer.wait(PATIENCE_SECONDS) != 0:
            return [self.said()], 0
        has_field_ttls = not isinstance(self.client.ask("COMMAND", "INFO", "HPEXPIRETIME")[0], Typed)
        wanted, got = (contents(server.port, has_field_ttls) for server in (self.oracle, self.target))
        if self.oracle not in (self.master, self.replica):
            original = contents(self.master.port, has_field_ttls)
            # Redis 8.8 drops a field whose TTL was removed later in the files, if that has run out when it loads them.
            wanted = {name: value for name, value in wanted.items() if value[0] != "hash"}
            wanted |= {name: value for name, value in original.items() if value[0] == "hash"}
            # Redis 7.0 drops a consumer whose pending entries are all deleted.
            for name in wanted.keys() & got.keys() & original.keys():
                for (*_, expected), (*_, found), (*_, real) in zip(*(groups_of(one[name]) for one in (wanted, got, original)), strict=False):
                    expected[:] = sorted({*expected} | {*found} & {*real})
        names = sorted(name for name in {*wanted, *got} if wanted.get(name) != got.get(name))
        return [f"{show(key)} of database {db}\n    redis  {wanted.get((db, key))}\n    larder {got.get((db, key))}" for db, key in names], len(wanted)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=BINARY, help="the larder to test (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first round; the next ones count up")
    parser.add_argument("--rounds", type=int, default=2 * len(KINDS), help="how many (default: %(default)s)")
    options = parser.parse_args()
    failed = 0
    for seed in range(options.seed, options.seed + options.rounds):
        with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
            game = Round(seed, options.binary.absolute(), Path(folder), stack)
            differences, keys = game.play()
        print(f"seed {seed}: {game.kind} into a {'cluster' if game.is_cluster else 'node'}, {keys} keys, {len(differences)} differences", flush=True)
        for difference in differences[:3]:
            print("  " + difference[:3000])
        failed += bool(differences) or keys == 0
    return 1 if failed else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # So that servers are stopped then, too.
    sys.exit(main())
