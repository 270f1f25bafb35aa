# An operator's script. It runs in an empty directory, with ROLLCALL_SERVER naming a new server.
set -eux
rollcall() { "$ROLLCALL_BIN" "$@"; }

mkdir backups
cat >rollcall.toml <<END
archive = "backups"
backup_every_s = "5min"
admission_control = false
memory_guard = false
END
test "$(rollcall check-config rollcall.toml | tail -n 1)" = ok
test "$(ROLLCALL_BACKUP_EVERY_S=off rollcall check-config rollcall.toml | tail -n 1)" = ok

# A location without a backup fails the check.
if rollcall restore backups --check; then exit 1; fi

# A variable can be spelled like its key.
export ROLLCALL_TIMEOUT=1min ROLLCALL_SERVERS="$ROLLCALL_SERVER"
unset ROLLCALL_SERVER
rollcall publish news --data '"hello"'
test "$(rollcall export --room news --server "$ROLLCALL_SERVERS" | grep -c '"data":"hello"')" = 1
