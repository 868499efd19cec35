#!/usr/bin/env bash
# nutcracker (twemproxy) 0.5.0 over two redis-servers 7.0.15: COPY is routed by its source key alone.
#
# The copy is made on the server of the source. A later GET of the copy is routed by the copy's own name: where that is the
# other server, it answers nil, although COPY answered 1. Seen: 200 copies under other names, each COPY answers 1, 71 of
# them cannot be read. RENAME, which would have the same problem, is refused: nutcracker closes the connection.
#
# Larder: COPY over two slots is an error (CROSSSLOT).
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

free_port() { python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }
wait_for() { for _ in $(seq 100); do redis-cli -p "$1" get probe >/dev/null 2>&1 && return; sleep 0.05; done; exit 1; }

one=$(free_port) two=$(free_port) proxy=$(free_port) stats=$(free_port)
for port in "$one" "$two"; do
    redis-server --port "$port" --save '' --dir "$work" >/dev/null &
    pids+=($!)
    wait_for "$port"
done
cat >proxy.yml <<EOF
pool:
  listen: 127.0.0.1:$proxy
  redis: true
  hash: fnv1a_64
  distribution: ketama
  servers:
   - 127.0.0.1:$one:1 one
   - 127.0.0.1:$two:1 two
EOF
nutcracker -c proxy.yml -s "$stats" -o nutcracker.log &
pids+=($!)
wait_for "$proxy"

copied=0 lost=0
for number in $(seq 200); do
    redis-cli -p "$proxy" set "from:$number" value >/dev/null
    [ "$(redis-cli -p "$proxy" copy "from:$number" "to:$number")" = 1 ] && copied=$((copied + 1))
    [ "$(redis-cli -p "$proxy" get "to:$number")" = value ] || lost=$((lost + 1))
done
renamed=$(redis-cli -p "$proxy" rename from:1 to:1 2>&1 || true)
echo "nutcracker $(nutcracker --version 2>&1 | grep -o '0\.[0-9.]*' | head -1): COPY answered 1 for $copied of 200 keys; $lost of the copies cannot be read"
echo "RENAME: $renamed"
[ "$copied" = 200 ] && [ "$lost" = 71 ] && [[ $renamed == *"closed the connection"* ]]
