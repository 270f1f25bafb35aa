# An operator's script. It runs in an empty directory, with ROLLCALL_SERVER naming a new server.
set -eux
rollcall() { "$ROLLCALL_BIN" "$@"; }

test "$(rollcall state increment jobs count/done)" = 1
test "$(rollcall state increment jobs count/done -3)" = -2
test "$(rollcall state increment jobs count/failed 5 --if-revision 0)" = 5
echo '{"changes": [{"room": "jobs", "key": "total", "increment": 7}]}' | rollcall state commit --json | grep -F '"values":[7]'

rollcall state set jobs a first
mkfifo events
"$ROLLCALL_BIN" state watch jobs --prefix count/f --prefix total --json >events &
watcher=$!
trap 'kill $watcher 2>/dev/null || true' EXIT
keys=$(grep -m 1 '"entries"' events | grep -o '"key":"[^"]*"' | tr -d '\n')
test "$keys" = '"key":"count/failed""key":"total"'

test "$(rollcall state clear jobs --prefix count/)" = 2
test "$(rollcall state clear jobs)" = 2

cat >rollcall.toml <<END
archive = "$PWD/objects"
trust_proxies = ["10.0.0.0/8"]
client_address_header = "X-Real-IP"
message_age_s = 315360000

[[rooms]]
prefix = "chat/"
archive_bytes = 137438953472
message_age_s = 31536000
room_message_bytes = 8388608
state_age_s = 315360000
END
test "$(ROLLCALL_ALLOW_ORIGIN='https://*-team.app.example' rollcall check-config rollcall.toml | tail -n 1)" = ok
