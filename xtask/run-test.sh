#!/bin/sh
# `cargo xtask test` starts each test executable through this script, which sets its user, temporary directory and priority.
set -eu

case ${1##*/} in
root_suites-*)
    # These suites mount file systems, create networks and trace processes, and they test the real disk. Without sudo,
    # run them anyway: the system may permit what they need, and otherwise the tests report it.
    if [ "$(id -u)" != 0 ] && sudo -n true 2>/dev/null; then
        # nextest cannot kill root's processes, so end them just before its timeout.
        [ "${NEXTEST_PROFILE:-}" != default ] || set -- timeout --verbose --signal=KILL 295 "$@"
        set -- sudo -n env ROLLCALL_BIN="$ROLLCALL_BIN" ROLLCALL_HUNT="${ROLLCALL_HUNT:-1}" "$@"
    fi
    ;;
*)
    # Builds and browsers can delay a sync for seconds, and a server then rightly refuses requests.
    [ -z "${MEMORY_TMPDIR:-}" ] || export TMPDIR="$MEMORY_TMPDIR"
    ;;
esac
case ${1##*/} in
rollcall[-_]*)
    # Unit tests have no real timers to miss, unlike the servers beside them.
    set -- nice -n 5 "$@"
    ;;
esac
exec "$@"
