#!/bin/sh
# Cargo compiles the workspace's crates for `cargo xtask test --all` through this script. It lints them with Clippy,
# and adds the flags that a cargo profile cannot set for a single target.
set -eu

case " $* " in
*" --test "*)
    # Optimizing a crate again for its unit tests takes longer than it saves. Only integration tests have this variable.
    [ -n "${CARGO_TARGET_TMPDIR:-}" ] || set -- "$@" -Copt-level=0
    ;;
*" --crate-name rollcall "*)
    set -- "$@" -Cpanic=abort ${SERVER_LINKAGE:+"$SERVER_LINKAGE"}
    ;;
esac
exec clippy-driver "$@"
