#!/usr/bin/env bash
# lua-redis 2.0.5 turns counts into "is it 1?": with two keys EXISTS says false when both are there and true when only one
# is; HSET of two new fields says false, although both were stored.
#
# The library dates from when these commands took one key or field. Redis 3.0.3 (EXISTS) and 4.0 (HSET) made the reply a
# count; 2 is then not 1. Against redis-server 7.0.15. Raw replies are right: the server answers 2.
#
# Larder: replies as Redis does; nothing that a server could do about it.
set -euo pipefail
work=$(mktemp -d)
pids=()
finish() {
    for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null || true; done
    rm -rf "$work"
}
trap finish EXIT
cd "$work"
apt-get -o APT::Sandbox::User=root download -qq lua-redis=2.0.5~git20141117.880dda9-7 lua-socket=3.1.0-1+b1 \
    lua5.1=5.1.5-9 liblua5.1-0=5.1.5-9 redis-server=5:7.0.15-1~deb12u10 redis-tools=5:7.0.15-1~deb12u10
for package in *.deb; do dpkg-deb -x "$package" root; done
lib=$(echo "$work"/root/usr/lib/*-linux-gnu)
export PATH="$work/root/usr/bin:$PATH" LD_LIBRARY_PATH="$lib"
export LUA_PATH="$work/root/usr/share/lua/5.1/?.lua" LUA_CPATH="$lib/lua/5.1/?.so"

port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
redis-server --port "$port" --save '' --dir "$work" >/dev/null &
pids+=($!)
until redis-cli -p "$port" ping >/dev/null 2>&1; do sleep 0.05; done

cat >counts.lua <<'EOF'
local client = require("redis").connect("127.0.0.1", tonumber(arg[1]))
client:set("a", 1)
client:set("b", 1)
print("exists one of one", client:exists("a"))
print("exists both of two", client:exists("a", "b"))
print("exists one of two", client:exists("a", "no"))
print("hset of one new field", client:hset("one", "f", 1))
print("hset of two new fields", client:hset("two", "f", 1, "g", 2))
print("fields stored", client:hlen("two"))
EOF
seen=$(lua5.1 counts.lua "$port" | tr '\t' ' ')
echo "$seen"
echo "the server itself: EXISTS a b -> $(redis-cli -p "$port" exists a b)"
[ "$seen" = "exists one of one true
exists both of two false
exists one of two true
hset of one new field true
hset of two new fields false
fields stored 2" ]
