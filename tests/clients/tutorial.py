#!/usr/bin/env python3
"""Follows docs/start/tutorial.md, or another page of the manual, against a running hub, in one shell and a temporary folder.

A `python` or `ts` block is saved under the name in its first line. An `sh` block must succeed. If a `text` block follows it, it is
repeated until its output has those lines; `…` matches anything. `<!-- only: NAME -->` makes the next block optional.
"""

import argparse
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

CLIENTS = Path(__file__).resolve().parent
CHECKOUT = CLIENTS.parent.parent
TIMEOUT_SECONDS = 45
DONE = "end of the block"


def run(shell, commands):
    """Returns the output of the commands. The shell exits if one of them fails."""
    print(f"{{ {commands}}} </dev/null\necho {DONE}", file=shell.stdin, flush=True)
    output = ""
    for line in shell.stdout:
        if line.endswith(f"{DONE}\n"):
            return output + line.removesuffix(f"{DONE}\n")
        output += line
    sys.exit(f"{output}These commands failed:\n{commands}")


def matches(output, expected):
    patterns = (r"\s+".join(map(re.escape, line.split())).replace("…", ".*") for line in expected.splitlines())
    return all(re.search(pattern, output) for pattern in patterns)


def follow(shell, folder, page, selected):
    blocks = re.findall(r"(?:<!-- only: (\w+) -->\n+)?```(\w+)\n(.*?)```(?:\n+```text\n(.*?)```)?", page, re.DOTALL)
    for only, language, code, expected in blocks:
        if language in ("python", "ts"):
            Path(folder, code.split()[1]).write_text(code, encoding="utf-8")
        elif language == "sh" and (not only or only in selected):
            print(f"$ {code}", end="", flush=True)
            if only == "checkout":
                code = f'cd "{CHECKOUT}"\n{code}cd "{folder}"\n'
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while not matches(output := run(shell, code), expected):
                if time.monotonic() > deadline:
                    sys.exit(f"{output}The tutorial expects:\n{expected}")
                time.sleep(0.5)
            print(output)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("hub", nargs="?", choices=["checkout", "package"], help="default: use PATH and DROVER_* as they are")
    parser.add_argument("--page", default="docs/start/tutorial.md", help="the page to follow")
    parser.add_argument("--offline", action="store_true", help="use the SDK of this Python instead of installing it")
    parser.add_argument("--port", type=int, help="redirect the SDK from 8883 to this port; needs --offline")
    parser.add_argument("--https", type=int, default=8443, help="the hub's HTTPS port")
    parser.add_argument("--replace", nargs=2, action="append", default=[], metavar=("OLD", "NEW"), help="another port or folder")
    parser.add_argument("--clients", metavar="NODE_MODULES", help="also run the blocks for generated clients, with these packages")
    arguments = parser.parse_args()
    page = (CHECKOUT / arguments.page).read_text(encoding="utf-8").replace("localhost:8443", f"localhost:{arguments.https}")
    for old, new in arguments.replace:
        page = page.replace(old, new)
    with tempfile.TemporaryDirectory() as folder:
        if arguments.offline:
            os.environ["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        if arguments.port:
            Path(folder, "sitecustomize.py").write_text(f"import azure_device\nazure_device.use_port({arguments.port})\n")
            os.environ["PYTHONPATH"] = f"{folder}:{CLIENTS}"
        if arguments.clients:
            Path(folder, "node_modules").symlink_to(arguments.clients)
        pipe = subprocess.PIPE
        shell = subprocess.Popen(["bash", "-e"], cwd=folder, stdin=pipe, stdout=pipe, encoding="utf-8", start_new_session=True)
        try:
            # Stops the device even if this script is killed, because the shell's input then ends.
            run(shell, "trap 'kill 0' EXIT\n")
            follow(shell, folder, page, {arguments.hub, None if arguments.offline else "online", arguments.clients and "clients"})
        finally:
            os.killpg(shell.pid, signal.SIGTERM)
    print("The tutorial works.")


main()
