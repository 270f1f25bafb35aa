# An operator's script. It runs in an empty directory, with ROLLCALL_SERVER naming a new server.
set -eux
rollcall() { "$ROLLCALL_BIN" "$@"; }

printf '[bench]\nrate = 10\n' >rollcall.toml
test "$(rollcall check-config rollcall.toml | tail -n 1)" = ok

export ROLLCALL_TIMEOUT=1min
# The exit status is 1 if a busy machine delays a request.
rollcall bench --rate 20 --seconds 1 --connections 1 --json >bench.json || test $? = 1
grep '"offered_per_second":20[,}]' bench.json
for field in goodput_per_second refused late unanswered unsent lost_connections; do
    grep "\"$field\":[0-9]" bench.json
done

# An import recognizes a message whose number a script has rewritten.
rollcall publish prices --data '{"price":10.0}' --from ann
rollcall export --room prices | sed 's/"price":10\.0/"price":10/' >prices.jsonl
grep '"price":10}' prices.jsonl
rollcall import prices.jsonl --append
test "$(rollcall export | grep -c '"type":"message"')" = 1
