# An operator's script. It runs in an empty directory, with ROLLCALL_SERVER naming a new server.
set -eux
rollcall() { "$ROLLCALL_BIN" "$@"; }

rollcall state set deploys lock "job 7" --if-revision 0 --ttl-s 600
status=0
rollcall state set deploys lock "job 8" --if-revision 0 || status=$?
test $status = 1
rollcall state set deploys cards/3 --data '{"done": true}'
printf 'one\ntwo\n' | rollcall state append deploys log
rollcall state append deploys log three --offset 8
test "$(rollcall state get deploys log)" = '"one\ntwo\nthree"'
rollcall state get deploys --prefix cards/ --json | grep -F '"value":{"done":true}'
echo '{"changes": [{"room": "deploys", "key": "count", "set": 1}], "messages": [{"room": "deploys", "data": 1}]}' | rollcall state commit
rollcall state delete deploys lock
status=0
rollcall state get deploys lock || status=$?
test $status = 1

rollcall init site
test -s site/signing-key.pem && test -s site/keys.json && test -s site/cluster.secret
(cd site && test "$(rollcall check-config rollcall.toml)" = ok)

echo 'a shared secret of more than 32 bytes' >jwt.secret
cat >rollcall.toml <<END
unordered_transient = true

[auth]
secret_file = "jwt.secret"
issuer = "https://id.example"
client_id = ["web", "mobile"]
rooms_claim = "roles"
iat_backdated_s = 300
allow_http_keys = false
default_rights = "none"

[[rooms]]
prefix = "support/"
message_age_s = 2592000
room_message_bytes = 8388608
message_bytes = 268435456
data_bytes = 131072
members_send = "none"
members_edit = true
members_write = "own"
room_state_bytes = 1048576
state_bytes = 16777216
state_age_s = 86400
unordered_transient = false

[[webhooks]]
name = "app"
url = "https://app.example/rollcall"
secret = "whsec_YSBzZWNyZXQgb2YgbW9yZSB0aGFuIDI0IGJ5dGVz"
events = ["message.edited", "state.changed"]
timeout_ms = 5000
skip_refused = true

[[pusher.apps]]
id = "1001"
key = "shop"
secret_file = "jwt.secret"
user_info_bytes = 16384
heartbeat_ms = 20000
activity_timeout_s = 60
terminate_members = true
debug = false
webhooks = [{ url = "https://shop.example/pusher", timeout_ms = 5000 }]
END
origins='https://*.app.example,capacitor://localhost,https://app.example:443'
test "$(ROLLCALL_ALLOW_ORIGIN=$origins rollcall check-config rollcall.toml)" = ok
