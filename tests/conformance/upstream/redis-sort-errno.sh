#!/usr/bin/env bash
# redis-server 7.0.15: SORT of plain numbers fails with "One or more scores can't be converted into double" when an earlier
# command, which may be another client's, has met a number that is out of range. SORT looks whether errno is ERANGE after it has
# converted an element, but does not clear it before; it stays until a system call or another conversion changes it. Within a
# pipeline nothing does, so every SORT behind that command fails.
#
# Here INCRBYFLOAT of a string that holds 1e5000 fails, rightly, and so does the SORT of 2.5 and 3.5 behind it, wrongly. The same SORT
# by itself works, before and after.
# Larder: SORT depends on its own elements only. Its differential test leaves this difference out.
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

redis-cli -p "$port" rpush list 3.5 2.5 >/dev/null
redis-cli -p "$port" set number 1e5000 >/dev/null
alone=$(redis-cli -p "$port" sort list | tr '\n' ' ')
# One write, so that the server executes both without a system call between them.
behind=$(python3 - "$port" <<'PYTHON'
import socket, sys
client = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
client.sendall(b"INCRBYFLOAT number 1\r\nSORT list\r\nPING\r\n")
reply = b""
while not reply.endswith(b"+PONG\r\n"):
    reply += client.recv(4096)
print(reply.split(b"\r\n")[1].decode())
PYTHON
)
later=$(redis-cli -p "$port" sort list | tr '\n' ' ')
printf 'alone:  %s\nbehind: %s\nlater:  %s\n' "$alone" "$behind" "$later"
[ "$alone" = "2.5 3.5 " ]
[ "$behind" = "-ERR One or more scores can't be converted into double" ]
[ "$later" = "2.5 3.5 " ]
