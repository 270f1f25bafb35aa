"""Calls the Python server SDK: one JSON line with a method and its arguments in, one with the result out."""

import json
import sys

import pusher

sdk = pusher.Pusher(**json.loads(sys.argv[1]))
for line in sys.stdin:
    method, *arguments = json.loads(line)
    print(json.dumps(getattr(sdk, method)(*arguments), default=bytes.decode), flush=True)
