"""A back end that publishes and exports through a forward proxy, with the synchronous client."""

import sys

from forward_proxy import ForwardProxy
from rollcall import SyncRollcall

proxy = ForwardProxy(sys.argv[1])
with SyncRollcall(sys.argv[1], token="token-of-backend", timeout=60, proxy=proxy.url) as api:
    api.publish("hello", room="chat/7", from_="ann")
    assert [line["data"] for line in api.export(room="chat/7") if line["type"] == "message"] == ["hello"]
assert proxy.was_used
print("ok")
