#!/usr/bin/env bash
# redis-server 7.0.15: the score that ZINTER computes for a member can change when other members, which are in one of the sets
# only, are added. A weight of infinity, or a score of infinity with the weight 0, gives a product that is no number. In the
# smallest set, which is gone through, such a product counts as 0; in the others AGGREGATE MIN and MAX ignore it. So the
# result depends on which of the sets is smaller at the moment.
#
# Here `m` has 2 and -inf with the weights inf and 0: the minimum is inf while the first set is no larger than the second, and 0
# as soon as it is.
# Larder: the same, so that results can be compared.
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
port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
redis-server --port "$port" --save '' --dir "$work" >/dev/null &
pids+=($!)
until redis-cli -p "$port" ping >/dev/null 2>&1; do sleep 0.05; done

minimum() {
    redis-cli -p "$port" zinter 2 one two weights inf 0 aggregate min withscores | tr '\n' ' '
}
redis-cli -p "$port" zadd one 2 e 2 m >/dev/null
redis-cli -p "$port" zadd two 2.5 e -inf m >/dev/null
before=$(minimum)
redis-cli -p "$port" zadd one 1 other >/dev/null
after=$(minimum)
printf 'before: %s\nafter:  %s\n' "$before" "$after"
[ "$before" = "e 0 m inf " ]
[ "$after" = "e 0 m 0 " ]
