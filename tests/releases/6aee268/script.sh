# An operator's script. It runs in an empty directory, with ROLLCALL_SERVER naming a new server.
set -eux
rollcall() { "$ROLLCALL_BIN" "$@"; }

rollcall publish general 'build 7 is green' --from ci --event build --json | grep -F '"revision":'
rollcall status --json | grep -F '"health":"healthy"'
echo 'a shared secret of more than 32 bytes' >jwt.secret
echo 'whsec_YSBzZWNyZXQgb2YgbW9yZSB0aGFuIDI0IGJ5dGVz' >webhook.secret
echo 'the secret of the Pusher app' >pusher.secret
cat >rollcall.toml <<END
room_message_bytes = 1048576

[auth]
secret_file = "jwt.secret"
issuer = "https://id.example"
audience = ["web", "mobile"]
subject_claim = "sub"
rights_claim = "rollcall"
default_rights = "none"
public_rooms = ["scores/*"]

[[webhooks]]
name = "app"
url = "https://app.example/rollcall"
secret_file = "webhook.secret"
events = ["user.connected", "user.updated", "user.disconnected", "message", "message.direct", "message.deleted", "room.occupied", "room.vacated"]
prefix = "chat/"
backlog_bytes = 1048576

[[pusher.apps]]
id = "1001"
key = "shop"
secret_file = "pusher.secret"
client_events = true
track_public = true
history = true
max_members = 100
origins = ["https://shop.example"]
webhooks = [{ name = "shop", url = "https://shop.example/pusher", events = ["channel_occupied", "channel_vacated", "member_added", "member_removed", "client_event"] }]
END
test "$(rollcall check-config rollcall.toml)" = ok
token=$(rollcall token ann --secret-file jwt.secret --issuer https://id.example --audience web --rights '{"rooms": ["general"]}')
rollcall token --config rollcall.toml --explain "$token" | grep -F general
