#!/usr/bin/env bash
# nutcracker (twemproxy) 0.5.0 closes the connection at a command that it does not know, and no current client library
# begins without one: redis-py 8.1.0, valkey-py 6.2.0, ioredis 6.0.0 and 5.8.1 and node-redis 6.3.1 cannot SET a single key
# through it with their default settings. An error reply to CLIENT SETINFO, HELLO or INFO would be ignored or fallen back
# from by most of them; a closed connection is not. With the options below each works.
#
# Larder: a coordinator knows the handshakes of all of them; an unknown command is an error reply, and the connection stays.
set -euo pipefail
work=$(mktemp -d)
pids=()
finish() {
    for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null || true; done
    rm -rf "$work"
}
trap finish EXIT
cd "$work"
apt-get -o APT::Sandbox::User=root download -qq nutcracker=0.5.0+dfsg-2 redis-server=5:7.0.15-1~deb12u10 \
    redis-tools=5:7.0.15-1~deb12u10
for package in *.deb; do dpkg-deb -x "$package" root; done
export PATH="$work/root/usr/bin:$work/root/usr/sbin:$PATH"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check redis==8.1.0 valkey==6.2.0
npm install --silent --no-audit --no-fund ioredis@6.0.0 ioredis5@npm:ioredis@5.8.1 redis@6.3.1 >/dev/null

free_port() { python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }
wait_for() { for _ in $(seq 100); do redis-cli -p "$1" get probe >/dev/null 2>&1 && return; sleep 0.05; done; exit 1; }

server=$(free_port) proxy=$(free_port) stats=$(free_port)
redis-server --port "$server" --save '' --dir "$work" >/dev/null &
pids+=($!)
wait_for "$server"
cat >proxy.yml <<EOF
pool:
  listen: 127.0.0.1:$proxy
  redis: true
  hash: fnv1a_64
  distribution: ketama
  servers:
   - 127.0.0.1:$server:1 one
EOF
nutcracker -c proxy.yml -s "$stats" -o nutcracker.log &
pids+=($!)
wait_for "$proxy"

cat >client.py <<'EOF'
import json, sys, warnings, redis, valkey
warnings.simplefilter("ignore")
library = {"redis-py": redis.Redis, "valkey-py": valkey.Valkey}[sys.argv[2]]
try:
    print(library(port=int(sys.argv[1]), **json.loads(sys.argv[3])).set("key", "value") and "OK")
except (redis.ConnectionError, valkey.ConnectionError):
    print("connection lost")
EOF
cat >ioredis.cjs <<'EOF'
const { Redis } = require(process.argv[3] === "ioredis 5" ? "ioredis5" : "ioredis");
const options = { port: Number(process.argv[2]), maxRetriesPerRequest: 2, ...JSON.parse(process.argv[4]) };
const client = new Redis(options);
client.on("error", () => {});
client.set("key", "value").then(console.log, () => console.log("connection lost")).finally(() => process.exit(0));
EOF
cat >node_redis.cjs <<'EOF'
const { createClient } = require("redis");
const socket = { port: Number(process.argv[2]), host: "127.0.0.1", reconnectStrategy: (n) => (n > 2 ? false : 50) };
const client = createClient({ ...JSON.parse(process.argv[4]), socket });
client.on("error", () => {});
client.connect().then(() => client.set("key", "value"))
  .then(console.log, () => console.log("connection lost")).finally(() => process.exit(0));
EOF

seen=
try() {
    local program=$1 name=$2 options=$3
    # shellcheck disable=SC2086 # A program and its argument.
    seen+="$name $options: $(timeout 60 $program "$proxy" "$name" "$options")"$'\n'
}
try "venv/bin/python client.py" redis-py '{}'
try "venv/bin/python client.py" redis-py '{"protocol": 2}'
try "venv/bin/python client.py" redis-py '{"protocol": 2, "lib_name": null, "lib_version": null}'
try "venv/bin/python client.py" valkey-py '{}'
try "venv/bin/python client.py" valkey-py '{"lib_name": null, "lib_version": null}'
try "node ioredis.cjs" "ioredis 6" '{}'
try "node ioredis.cjs" "ioredis 6" '{"protocol": 2, "enableReadyCheck": false, "disableClientInfo": true}'
try "node ioredis.cjs" "ioredis 5" '{}'
try "node ioredis.cjs" "ioredis 5" '{"enableReadyCheck": false, "disableClientInfo": true}'
try "node node_redis.cjs" node-redis '{}'
try "node node_redis.cjs" node-redis '{"RESP": 2, "disableClientInfo": true, "maintNotifications": "disabled"}'
printf '%s' "$seen"
grep -o "parsed unsupported command '[A-Za-z]*'" nutcracker.log | tr '[:upper:]' '[:lower:]' | sort | uniq -c
expected='redis-py {}: connection lost
redis-py {"protocol": 2}: connection lost
redis-py {"protocol": 2, "lib_name": null, "lib_version": null}: OK
valkey-py {}: connection lost
valkey-py {"lib_name": null, "lib_version": null}: OK
ioredis 6 {}: connection lost
ioredis 6 {"protocol": 2, "enableReadyCheck": false, "disableClientInfo": true}: OK
ioredis 5 {}: connection lost
ioredis 5 {"enableReadyCheck": false, "disableClientInfo": true}: OK
node-redis {}: connection lost
node-redis {"RESP": 2, "disableClientInfo": true, "maintNotifications": "disabled"}: OK
'
[ "$seen" = "$expected" ]
