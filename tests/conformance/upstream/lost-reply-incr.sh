#!/usr/bin/env bash
# One call of INCR whose reply is lost: redis-py 8.1.0 and ioredis 6.0.0 send it again by themselves, so that the counter
# is 2; valkey-py 6.2.0 and node-redis 6.3.1 report the lost connection, so that it is 1.
#
# Between client and redis-server 7.0.15 stands a relay that forwards everything, but closes the connection in place of the
# first reply that is an integer. All four run with their default settings. Seen, as "client: what the call gave, counter":
# the expected lines at the end. With redis-py the retry is the default since version 6 (three retries, ten in 8.1.0); with ioredis it is
# maxRetriesPerRequest (20) with autoResendUnfulfilledCommands.
#
# Larder: a coordinator never sends a request twice; its error says that the request may have run (docs/promises.md,
# "Is a request executed once"). What the client library does with that connection is not ours.
set -euo pipefail
work=$(mktemp -d)
pids=()
finish() {
    for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null || true; done
    rm -rf "$work"
}
trap finish EXIT
cd "$work"
apt-get -o APT::Sandbox::User=root download -qq redis-server=5:7.0.15-1~deb12u10 redis-tools=5:7.0.15-1~deb12u10
for package in *.deb; do dpkg-deb -x "$package" root; done
export PATH="$work/root/usr/bin:$PATH"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check redis==8.1.0 valkey==6.2.0
npm install --silent --no-audit --no-fund ioredis@6.0.0 redis@6.3.1 >/dev/null

free_port() { python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }
server=$(free_port)
redis-server --port "$server" --save '' --dir "$work" >/dev/null &
pids+=($!)

cat >relay.py <<'EOF'
"""Forwards to a server; once, closes the connection in place of an integer reply. Prints the port it listens on."""
import socket, sys, threading

listener = socket.create_server(("127.0.0.1", 0))
print(listener.getsockname()[1], flush=True)
dropped = threading.Event()


def forward(source, target, is_reply):
    while data := source.recv(65536):
        if is_reply and data.startswith(b":") and not dropped.is_set():
            dropped.set()
            break
        target.sendall(data)
    for end in (source, target):
        try:
            end.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass


while True:
    client, _ = listener.accept()
    server = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
    threading.Thread(target=forward, args=(client, server, False), daemon=True).start()
    threading.Thread(target=forward, args=(server, client, True), daemon=True).start()
EOF
cat >redis_py.py <<'EOF'
import sys, redis
try:
    print("returned", redis.Redis(port=int(sys.argv[1])).incr(sys.argv[2]))
except redis.ConnectionError:
    print("raised ConnectionError")
EOF
sed 's/redis/valkey/g; s/valkey.Redis/valkey.Valkey/' redis_py.py >valkey_py.py
cat >ioredis.cjs <<'EOF'
const { Redis } = require("ioredis");
const client = new Redis({ port: Number(process.argv[2]) });
client.on("error", () => {});
client.incr(process.argv[3])
  .then((value) => console.log("returned", value), (error) => console.log("raised", error.name))
  .finally(() => client.disconnect());
EOF
cat >node_redis.cjs <<'EOF'
const { createClient } = require("redis");
(async () => {
  const client = createClient({ socket: { port: Number(process.argv[2]), host: "127.0.0.1" } });
  client.on("error", () => {});
  await client.connect();
  await client.incr(process.argv[3])
    .then((value) => console.log("returned", value), (error) => console.log("raised", error.constructor.name));
  process.exit(0);
})();
EOF

seen=
for run in "redis-py:venv/bin/python redis_py.py" "valkey-py:venv/bin/python valkey_py.py" \
    "ioredis:node ioredis.cjs" "node-redis:node node_redis.cjs"; do
    name=${run%%:*} program=${run#*:}
    python3 relay.py "$server" >relay.port &
    relay=$!
    pids+=("$relay")
    until [ -s relay.port ]; do sleep 0.05; done
    # shellcheck disable=SC2086 # A program and its argument.
    gave=$(timeout 60 $program "$(cat relay.port)" "$name")
    seen+="$name: $gave, $(redis-cli -p "$server" get "$name")"$'\n'
    kill "$relay"
    rm relay.port
done
printf '%s' "$seen"
expected='redis-py: returned 2, 2
valkey-py: raised ConnectionError, 1
ioredis: returned 2, 2
node-redis: raised SocketClosedUnexpectedlyError, 1
'
[ "$seen" = "$expected" ]
