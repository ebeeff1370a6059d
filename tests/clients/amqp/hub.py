"""What the AMQP scripts for Python share: the hub's other APIs, and waiting. `script` in tests/tests/e2e/amqp.rs sets the environment."""

import base64
import json
import os
import pathlib
import subprocess
import sys
import time

sys.path.append(str(pathlib.Path(__file__).parents[1]))
from sas_token import sign

HOST = "localhost"
KEY = base64.b64encode(b"k" * 32).decode()
CA = os.environ["CA"]
PARTITIONS = ["0", "1", "2", "3"]
PATIENCE_SECONDS = 60


def same(actual, expected):
    assert actual == expected, f"{actual!r} is not {expected!r}"


def until(what, look):
    """Waits until `look` returns something true, and returns that."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (seen := look()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.02)
    return seen


def drover(line):
    """Runs the command line. Words are separated by blanks."""
    program, *connection = json.loads(os.environ["DROVER"])
    return subprocess.check_output([program, *line.split(), *connection], text=True).strip()


def token(path, policy=None):
    """A token for `path` below the hub, signed with `KEY`."""
    return sign(HOST + path, KEY, policy)


def send(session, device, body, **headers):
    """Sends telemetry over HTTPS with a session of `requests`. Returns whether the hub has acknowledged it."""
    url = f"https://{HOST}:{os.environ['HTTPS_PORT']}/devices/{device}/messages/events?api-version=2021-04-12"
    return session.post(url, data=body, headers={"Authorization": token(f"/devices/{device}"), **headers}, timeout=PATIENCE_SECONDS).ok
