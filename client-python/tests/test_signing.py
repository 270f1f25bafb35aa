"""Signing tokens and verifying webhooks."""

import hmac
import json
import time
import traceback
import unittest
from base64 import b64encode

import jwt
from rollcall import RollcallError, SyncRollcall, sign_token, verify_webhook

SECRET = "HIDDEN and longer than 32 bytes, é"
KEY = b"HIDDEN" * 4
HOOK_SECRET, OTHER_SECRET = (f"whsec_{b64encode(it).decode()}" for it in (KEY, b"x" * 24))
BODY = json.dumps({"cluster": "c", "events": [{"type": "state.changed", "set": "AP8=", "encoding": "base64"}]})


def signed(age_s=0):
    at = int(time.time()) - age_s
    mac = b64encode(hmac.digest(KEY, f"id.{at}.{BODY}".encode(), "sha256")).decode()
    return {"Webhook-Id": "id", "Webhook-Timestamp": str(at), "Webhook-Signature": f"v1,é v1,{mac}"}


class Signing(unittest.TestCase):
    def assert_refused(self, expected, call, *args, **options):
        with self.assertRaises(RollcallError) as raised:
            call(*args, **options)
        self.assertEqual((raised.exception.code, raised.exception.field), expected)
        self.assertNotIn("HIDDEN", "".join(traceback.format_exception(raised.exception)))

    def test_a_token_has_iat_and_exp_and_pyjwt_accepts_it(self):
        rights = {"rooms": ["docs/7"], "send": ["chat/*"], "write": {"docs/7": ["votes/{sub}"]}, "revoke": False}
        rights.update(edit=["chat/*"], react=[], room_groups=[{"rooms": ["a"], "send": True, "write": ["*"]}])
        rights.update(revoke_users=["acme:*"], metrics=True)
        token = sign_token(secret=SECRET + "\r\n", subject=42, rights=rights, ttl_s=90, audience="a", claims={"n": "ë"})
        claims = jwt.decode(token, SECRET, ["HS256"], audience="a")
        self.assertEqual(claims.pop("exp") - claims.pop("iat"), 90)
        self.assertEqual(claims, {"sub": "42", "aud": "a", "n": "ë", "rollcall": rights})

    def test_a_pattern_in_rooms_is_signed_with_a_warning(self):
        rights = {"rooms": ["chat/*"]}
        with self.assertWarnsRegex(UserWarning, "literal name"):
            token = sign_token(secret=SECRET, subject="ann", rights=rights)
        self.assertEqual(jwt.decode(token, SECRET, ["HS256"])["rollcall"], rights)

    def test_weak_secrets_and_values_that_would_widen_a_token_are_refused(self):
        for field, options in [
            ("secret", {"secret": "HIDDEN"}),
            ("secret", {"secret": None}),
            ("secret", {"secret": f"-----BEGIN PRIVATE KEY-----{SECRET}"}),
            ("subject", {"subject": ""}),
            ("rights", {"rights": None}),
            ("rights.rooms", {"rights": {"rooms": "general"}}),
            ("rights.room", {"rights": {"room": []}}),
            ("rights.write", {"rights": {"write": ["a"]}}),
            ("rights.room_groups", {"rights": {"room_groups": ["a"]}}),
            ("rights.room_groups[0].rooms", {"rights": {"room_groups": [{"send": True}]}}),
            ("rights.room_groups[0].send", {"rights": {"room_groups": [{"rooms": [], "send": ["a"]}]}}),
            ("rights.room_groups[0].admin", {"rights": {"room_groups": [{"rooms": [], "admin": True}]}}),
            ("ttl_s", {"ttl_s": 3_600_000}),
            ("claims", {"claims": {"exp": None}}),
        ]:
            arguments = {"secret": SECRET, "subject": "ann", "rights": {}, **options}
            self.assert_refused(("invalid_argument", field), sign_token, **arguments)
        self.assert_refused(("invalid_argument", "secret"), SyncRollcall, "http://127.0.0.1:1", secret="HIDDEN")
        self.assertNotIn("HIDDEN", repr(vars(SyncRollcall("http://127.0.0.1:1", secret=SECRET))))

    def test_a_webhook_needs_a_fresh_signature_of_its_raw_body_by_one_of_the_secrets(self):
        for secret in ([OTHER_SECRET, HOOK_SECRET], f"{OTHER_SECRET}\n{HOOK_SECRET}\n"):
            events = verify_webhook(BODY.encode(), signed(), secret=secret)["events"]
            self.assertEqual(events, [{"type": "state.changed", "set": b"\0\xff"}])
        for expected, body, headers, secret in [
            (("unauthenticated", "webhook-signature"), BODY, signed(), OTHER_SECRET),
            (("unauthenticated", "webhook-signature"), BODY + " ", signed(), HOOK_SECRET),
            (("unauthenticated", "webhook-timestamp"), BODY, signed(1000), HOOK_SECRET),
            (("unauthenticated", "webhook-timestamp"), BODY, signed(-1000), HOOK_SECRET),
            (("unauthenticated", "webhook-id"), BODY, {}, HOOK_SECRET),
            (("invalid_argument", "body"), json.loads(BODY), signed(), HOOK_SECRET),
            *((("invalid_argument", "secret"), BODY, signed(), it) for it in ("", None, "whsec_AAAA", SECRET)),
        ]:
            self.assert_refused(expected, verify_webhook, body, headers, secret=secret)
