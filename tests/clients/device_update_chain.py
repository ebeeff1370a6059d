"""Verifies a Device Update manifest in the order of an agent, with nothing but integer arithmetic and OpenSSL's view of the root keys.

Arguments: the output of `drover firmware get --json`, the image, and ID=FILE for each root key that the agent trusts.
"""

import base64
import hashlib
import json
import subprocess
import sys

# RFC 8017, section 9.2, note 1.
SHA256_PREFIX = bytes.fromhex("3031300d060960864801650304020105000420")


def base64url(text):
    assert not set(text) & set("+/="), text
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


def sha256(content):
    return base64.b64encode(hashlib.sha256(content).digest()).decode()


def verify(modulus, text, signature):
    size = (modulus.bit_length() + 7) // 8
    info = SHA256_PREFIX + hashlib.sha256(text.encode()).digest()
    padded = b"\0\1" + b"\xff" * (size - len(info) - 3) + b"\0" + info
    assert pow(int.from_bytes(base64url(signature), "big"), 65537, modulus).to_bytes(size, "big") == padded


def open_jws(compact, modulus_of, header_bytes_max, payload_bytes_max):
    """Returns the payload. The limits are the buffers of the embedded agent."""
    header, payload, signature = compact.split(".")
    assert len(base64url(header)) <= header_bytes_max and len(base64url(payload)) <= payload_bytes_max
    parameters = json.loads(base64url(header))
    assert parameters["alg"] == "RS256"
    verify(modulus_of(parameters), f"{header}.{payload}", signature)
    return json.loads(base64url(payload))


def modulus_in(file):
    printed = subprocess.check_output(["openssl", "rsa", "-in", file, "-noout", "-modulus"], text=True)
    return int(printed.strip().removeprefix("Modulus="), 16)


update = json.loads(sys.argv[1])["deviceUpdate"]
image = open(sys.argv[2], "rb").read()
trusted = {name: modulus_in(file) for name, file in (argument.split("=", 1) for argument in sys.argv[3:])}

package = json.loads(update["rootKeyPackage"])
protected = json.dumps(package["protected"], separators=(",", ":"))
roots = package["protected"]["rootKeys"]
for name, modulus in trusted.items():
    assert int.from_bytes(base64url(roots[name]["n"]), "big") == modulus and roots[name]["e"] == 65537
    verify(modulus, protected, package["signatures"][list(roots).index(name)]["sig"])


def signing_key(header):
    key = open_jws(header["sjwk"], lambda header: trusted[header["kid"]], 48, 700)
    assert key["e"] == "AQAB"
    return int.from_bytes(base64.b64decode(key["n"], validate=True), "big")


assert open_jws(update["signature"], signing_key, 1400, 60) == {"sha256": sha256(update["manifest"].encode())}
manifest = json.loads(update["manifest"])
[step] = manifest["instructions"]["steps"]
[file] = [manifest["files"][name] for name in step["files"]]
assert (file["sizeInBytes"], file["hashes"]["sha256"]) == (len(image), sha256(image))
print(update["manifest"])
