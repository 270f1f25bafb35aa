"""A tenant's back end that may block only its own users, and a collector that may read only the metrics."""

import sys
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

from rollcall import RollcallError, SyncRollcall, sign_token

URL = sys.argv[1]
SECRET = Path(__file__).with_name("secret.txt").read_text().strip()

token = sign_token(secret=SECRET, subject="acme", rights={"revoke_users": ["acme:*"]})
with SyncRollcall(URL, token=token, timeout=60) as tenant:
    tenant.revoke("acme:sam")
    tenant.block("acme:sam")
    try:
        tenant.block("ann")
    except RollcallError as error:
        assert error.code == "forbidden", error
    else:
        raise AssertionError("the tenant blocked another tenant's user")

collector = sign_token(secret=SECRET, subject="prometheus", rights={"metrics": True})
for path, status in [("/metrics", 200), ("/v1/export", 403)]:
    connection = HTTPConnection(urlsplit(URL).netloc, timeout=60)
    connection.request("GET", path, headers={"Authorization": f"Bearer {collector}"})
    assert connection.getresponse().status == status, path
    connection.close()
print("ok")
