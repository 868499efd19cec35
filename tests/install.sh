# shellcheck shell=bash
# Functions that install what tests need and is missing. For scripts that run in the root of the repository.

# Where Debian puts servers; not in the PATH of everybody.
export PATH="$PATH:/usr/sbin:/sbin"

say() { printf '\n==> %s\n' "$*"; }
fail() { printf '%s: %s\n' "$0" "$*" >&2; exit 1; }

as_root() {
    if [ "$(id -u)" = 0 ]; then "$@"; else sudo -n "$@"; fi
}

# Installs Debian packages. Their services must not start: redis-server would take port 6379.
install_packages() (
    command -v apt-get >/dev/null ||
        fail "missing: $*. Install them with your system's package manager (they are Debian's package names), then run this again."
    if [ "$(id -u)" != 0 ]; then
        sudo -n true 2>/dev/null ||
            fail "missing: $*. Install them as root (apt-get install $*), then run this again."
    fi
    say "apt-get install $*"
    local policy=/usr/sbin/policy-rc.d kept=
    if as_root test -e "$policy"; then
        kept=$policy.before-larder-tests
        as_root mv "$policy" "$kept"
    fi
    # Exit code 101 tells Debian's installation scripts: this service may not be started now.
    printf '#!/bin/sh\nexit 101\n' | as_root tee "$policy" >/dev/null
    as_root chmod 755 "$policy"
    # Also when the installation fails or is interrupted.
    # shellcheck disable=SC2064 # The names of now are meant.
    trap "restore_policy '$policy' '$kept'" EXIT
    # A system that was never updated knows no packages, one that was updated long ago wrong ones.
    local installed=yes
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$@" </dev/null || {
        as_root apt-get update </dev/null || fail "apt-get update failed: the packages $* can't be had"
        as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$@" </dev/null || installed=
    }
    restore_policy "$policy" "$kept"
    trap - EXIT
    [ -n "$installed" ] || fail "apt-get install $* failed"
    # Nor at the next start of the machine.
    local service
    for service in redis-server nutcracker prometheus prometheus-redis-exporter; do
        case " $* " in *" $service "*)
            if [ -d /run/systemd/system ]; then
                as_root systemctl disable --now "$service" || fail "the service $service can't be disabled"
            elif command -v update-rc.d >/dev/null; then
                as_root update-rc.d "$service" disable || fail "the service $service can't be disabled"
            fi ;;
        esac
    done
)

restore_policy() {
    as_root rm -f "$1"
    [ -z "$2" ] || as_root mv "$2" "$1"
}

# need_programs PROGRAM[:PACKAGE]...
need_programs() {
    local one missing
    # Twice, because a package may displace one from backports, as qemu-system-x86 does with qemu-utils.
    for _ in 1 2; do
        missing=()
        hash -r
        for one; do
            command -v "${one%:*}" >/dev/null || missing+=("${one#*:}")
        done
        [ ${#missing[@]} != 0 ] || return 0
        install_packages "${missing[@]}"
    done
}

# has_venv FOLDER REQUIREMENTS: tells whether a Python environment has the versions that the file names.
has_venv() {
    local have
    have=$("$1/bin/python" -m pip freeze --all 2>/dev/null || true)
    ! grep -v '^#' "$2" | grep -Fxv -e "$have" >/dev/null
}

# need_venv FOLDER REQUIREMENTS
need_venv() {
    ! has_venv "$1" "$2" || return 0
    need_programs python3
    # Debian's Python has its venv in a package of its own.
    python3 -c 'import ensurepip, venv' 2>/dev/null || install_packages python3-venv
    say "Python packages of $2 into $1"
    python3 -m venv --clear "$1" || fail "python3 -m venv failed"
    "$1/bin/python" -m pip install --quiet --disable-pip-version-check -r "$2" </dev/null || fail "pip can't install $2"
}

need_compilers() {
    command -v cargo >/dev/null || fail "cargo is missing: install Rust 1.100 or newer (rustup.rs)"
    need_programs cc:gcc make ps:procps
}

# The servers and clients that the slow tests start, each as PROGRAM[:PACKAGE].
test_programs=(redis-cli:redis-tools redis-benchmark:redis-tools redis-server prometheus promtool:prometheus
    prometheus-redis-exporter faketime haproxy fincore:util-linux-extra openssl curl ip:iproute2 python3 node:nodejs npm)

need_test_tools() {
    need_programs "${test_programs[@]}"
    need_venv target/venv tests/python/requirements.txt
}
