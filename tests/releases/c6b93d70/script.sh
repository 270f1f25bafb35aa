# An operator's script. It runs in an empty directory, with ROLLCALL_SERVER naming a new server.
set -eux
rollcall() { "$ROLLCALL_BIN" "$@"; }

cat >rollcall.toml <<END
[auth]
secret_file = "secret.txt"
issuer = "https://login.example"
audience = ["rollcall"]

[[rooms]]
prefix = "chat/"
members_react_emoji = 20
END
echo "a secret for the tokens of this operator" >secret.txt
test "$(rollcall check-config rollcall.toml | tail -n 1)" = ok
test "$(ROLLCALL_ROOMS_0_PREFIX=chat/ ROLLCALL_ROOMS_0_MEMBERS_REACT_EMOJI=5 rollcall check-config | tail -n 1)" = ok
# The secret, the issuer and the audience come from the table.
rollcall token ann --auth rollcall.toml \
    --rights '{"room_groups": [{"rooms": ["chat/1", "chat/2"], "send": true, "write": ["notes/*"]}]}' | grep '^ey'

rollcall publish chat/general hello --from ann --timeout 1min
rollcall state set chat/general topic lunch --timeout 1min
export ROLLCALL_TIMEOUT=1min
rollcall who ann
rollcall refusals
rollcall top --by written-bytes --limit 1 | grep chat/general

rollcall export --prefix chat/ >chat.jsonl
tail -n 1 chat.jsonl | grep '"type":"end"'
rollcall backup before.backup
# Without `--yes`, nothing is erased.
rollcall erase --room chat/general
rollcall export --user ann | grep hello
rollcall erase --room chat/general --yes
test "$(rollcall export --room chat/general | wc -l)" = 2

rollcall export --backup before.backup --room chat/general | rollcall import -
rollcall state get chat/general | grep lunch
rollcall erase --user ann --yes
rollcall publish chat/general again --from bob
rollcall export --backup - --user ann <before.backup >ann.jsonl
if rollcall import ann.jsonl; then exit 1; fi
rollcall import ann.jsonl --append --send-webhooks
test "$(rollcall export --room chat/general | grep -c '"type":"message"')" = 2
