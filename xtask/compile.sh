#!/bin/sh
# In the optimized build of `cargo xtask test`, cargo compiles the workspace's crates through this script. It lints them
# with Clippy, and adds the flags that a profile cannot set for a single target.
#
# Cargo does not notice changes to this script. After one, run `cargo clean --profile release-test`.
set -eu

case " $* " in
*" --test "*)
    # Optimizing a crate again for its unit tests takes longer than it saves. Cargo sets CARGO_TARGET_TMPDIR only for
    # integration tests.
    [ -n "${CARGO_TARGET_TMPDIR:-}" ] || set -- "$@" -Copt-level=0
    ;;
*/examples/*".rs "*)
    # Examples are compiled only to be linted.
    set -- "$@" -Copt-level=0
    ;;
*" --crate-name rollcall "*)
    set -- "$@" -Cpanic=abort ${SERVER_LINKAGE:+"$SERVER_LINKAGE"}
    ;;
esac
# A lint must not keep the tests from running. The step `clippy` fails on the warnings.
exec clippy-driver "$@" --cap-lints=warn
