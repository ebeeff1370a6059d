"""Shared access signatures, for scripts that use no SDK to make them."""

import base64
import hmac
import time
import urllib.parse


def sign(resource, key, policy=None):
    """A token for an hour. `key` is base64."""
    resource, expiry = urllib.parse.quote(resource, safe=""), int(time.time()) + 3600
    signature = base64.b64encode(hmac.digest(base64.b64decode(key), f"{resource}\n{expiry}".encode(), "sha256"))
    return f"SharedAccessSignature sr={resource}&sig={urllib.parse.quote(signature, safe='')}&se={expiry}" + (f"&skn={policy}" if policy else "")
