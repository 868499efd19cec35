#!/usr/bin/env bash
# redis-server 7.0.15: BITFIELD with OVERFLOW SAT keeps the greatest value of a field where it should keep the least one, if the
# value to SET is near the least integer of 64 bits. Down to -9223372036854775680 a signed field of 8 bits gets -128; from the
# next integer on it gets 127. The check for an overflow subtracts the value from the field's greatest one, and that
# difference overflows itself. In wider fields the sign changes earlier: from -9223372034707292161 on in one of 32 bits.
# Larder: the least value. Its differential test leaves these values out.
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

saturated() {
    redis-cli -p "$port" bitfield key overflow sat set "$1" 0 "$2" get "$1" 0 | tail -n 1
}
for case in "i8 -200" "i8 -9223372036854775680" "i8 -9223372036854775681" "i32 -9223372034707292160" "i32 -9223372034707292161"; do
    # shellcheck disable=SC2086 # Two words.
    printf '%s -> %s\n' "$case" "$(saturated $case)"
done | tee seen
diff seen - <<'SEEN'
i8 -200 -> -128
i8 -9223372036854775680 -> -128
i8 -9223372036854775681 -> 127
i32 -9223372034707292160 -> -2147483648
i32 -9223372034707292161 -> 2147483647
SEEN
