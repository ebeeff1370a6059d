"""Changes a device through each door, with real clients, and reads who did it in the audit log. `tests/tests/e2e/audit.rs` sets the
environment."""

import base64
import json
import os
import subprocess

import certifi
import paho.mqtt.publish
import psycopg
import requests
import uamqp
from azure.iot.hub import IoTHubRegistryManager

from sas_token import sign

HOST, CA = "localhost", os.environ["CA"]
KEYS = {"iothubowner": os.environ["HUB"].split("SharedAccessKey=")[1], "service": base64.b64encode(b"s" * 32).decode()}
SECRET, NEW_SECRET = "planted-first-secret", "planted-second-secret"


def same(actual, expected):
    assert actual == expected, f"{actual!r} is not {expected!r}"


def connection(policy):
    return f"HostName={HOST};SharedAccessKeyName={policy};SharedAccessKey={KEYS[policy]}"


def run(*words, policy="iothubowner", given=None):
    program, *endpoint = json.loads(os.environ["DROVER"])
    words = [word if isinstance(word, str) else json.dumps(word) for word in words]
    return subprocess.run([program, *words, "--json", *endpoint, "--connection-string", connection(policy)], input=given, capture_output=True, text=True)


def drover(*words, **options):
    done = run(*words, **options)
    assert done.returncode == 0, (words, done.stderr)
    return [json.loads(line) for line in done.stdout.splitlines()]


def refused(reason, *words, **options):
    done = run(*words, **options)
    assert done.returncode != 0 and reason in done.stderr, (words, done.stdout, done.stderr)


def rest(method, path, policy, body=None):
    token = sign(HOST, KEYS[policy or "service"], policy)
    url = f"https://{HOST}:{os.environ['HTTPS_PORT']}{path}?api-version=2021-04-12"
    return session.request(method, url, json=body, headers={"Authorization": token}, timeout=60).status_code


def sql(statement, policy="iothubowner", key=None):
    with psycopg.connect(host=HOST, port=os.environ["SQL_PORT"], dbname="hub", user=policy, password=key or KEYS[policy], sslmode="require") as hub:
        return hub.execute(statement).fetchall()


def fails(error, call, *arguments):
    try:
        call(*arguments)
    except error:
        return
    raise AssertionError(f"{arguments} has succeeded")


def seen(*filters):
    """Who did what, the oldest first."""
    return [(it["action"], it["actorKind"], it["actor"], it["protocol"]) for it in reversed(drover("audit", *filters))]


def doors():
    drover("devices", "create", "pump", "--primary-key", KEYS["service"])
    same(rest("PATCH", "/twins/pump", "service", {"properties": {"desired": {"wifi": SECRET}}}), 200)
    # azure-iot-hub has no option for the port or the CA.
    auth, certifi.where = uamqp.authentication.AMQPAuth, lambda: CA
    over_tls = auth.set_tlsio
    auth.set_tlsio = lambda self, host, _: over_tls(self, host, int(os.environ["AMQPS_PORT"]))
    IoTHubRegistryManager.from_connection_string(connection("service")).send_c2d_message("pump", SECRET)
    drover("definitions", "put", "mqtt-user", "scada", {"publish": ["$drover/devices/+/desired"], "password": SECRET})
    login = {"auth": {"username": "scada", "password": SECRET}, "tls": {"ca_certs": CA}}
    paho.mqtt.publish.single("$drover/devices/pump/desired", '{"rate": 5}', 1, hostname=HOST, port=int(os.environ["MQTTS_PORT"]), **login)
    drover("commands", "send-many", "-", "{}", policy="service", given="pump\n")
    same(rest("GET", "/devices/pump", "service"), 200)
    same(rest("GET", "/devices/pump", "iothubowner"), 200)
    drover("devices", "delete", "pump")
    drover("devices", "erase", "pump")
    same(seen("--target", "pump"), [
        ("device.create", "policy", "iothubowner", "grpc"),
        ("twin.update", "policy", "service", "https"),
        ("command.send", "policy", "service", "amqp"),
        ("twin.update", "mqtt-user", "scada", "mqtt"),
        ("command.send", "policy", "service", "grpc"),
        ("device.read-secret", "policy", "iothubowner", "https"),
        ("device.delete", "policy", "iothubowner", "grpc"),
        ("device.erase", "policy", "iothubowner", "grpc"),
    ])
    same({it[2:] for it in seen("--category", "sign-in")}, {("service", "amqp"), ("scada", "mqtt")})
    same(sql("SELECT DISTINCT address FROM audit"), [("127.0.0.1",)])
    same(sql("SELECT detail FROM audit WHERE protocol = 'https' AND action = 'twin.update' AND time > now() - interval '1 hour'"), [({"desired": ["wifi"]},)])


def refusals():
    refused("lacks a permission", "audit", policy="service")
    refused("only administrators", "sql", "SELECT 1 WHERE EXISTS (SELECT * FROM public.audit)", policy="service")
    fails(psycopg.errors.InsufficientPrivilege, sql, "SELECT * FROM audit", "service")
    fails(psycopg.OperationalError, sql, "SELECT 1", "service", "wrong")
    refused("source", "devices", "log", "pump", "--source", "audit")
    refused("built-in endpoint", "routes", "put", "leak", "--source", "audit", "--to", "events")
    same(rest("DELETE", "/devices/pump", "service"), 401)
    same([it[1:] for it in seen("--category", "refusal")], [
        ("policy", "service", "grpc"), ("policy", "service", "grpc"), ("anonymous", "", "sql"), ("policy", "service", "https"),
    ])
    for number in range(400):
        same(rest("GET", f"/devices/guess-{number}", ""), 401)
    ((rows, events),) = sql("SELECT count(*), sum(count) FROM audit WHERE actor IS NULL AND protocol = 'https'")
    assert events == 400 and rows < 70, (rows, events)


def versions():
    def put(condition, password):
        drover("definitions", "put", "route", "erp", {"url": "mqtt://erp@127.0.0.1:1/t", "enabled": False, "condition": condition, "password": password})

    def now():
        document = drover("definitions", "get", "route", "erp")[0]["document"]
        return document["condition"], document["password"]

    put("a = 1", SECRET)
    put("a = 2", NEW_SECRET)
    (first,) = drover("versions", "list", "route", "erp")
    same(first["endedBy"], "iothubowner")
    diff = drover("versions", "diff", "route", "erp")[0]["diff"]
    assert '-  "condition": "a = 1"' in diff and '+  "condition": "a = 2"' in diff and "planted" not in diff, diff
    drover("versions", "restore", "route", "erp", str(first["version"]))
    same(now(), ("a = 1", NEW_SECRET))
    drover("definitions", "delete", "route", "erp")
    drover("definitions", "delete", "deleted-route", drover("routes", "deleted")[0]["name"])
    same(drover("versions", "get", "route", "erp")[0]["missingSecrets"], ["password"])
    refused("no such secret is stored", "versions", "restore", "route", "erp")
    drover("versions", "restore", "route", "erp", "--secrets", {"password": "third"})
    same(now(), ("a = 1", "third"))
    refused("lacks a permission", "versions", "list", "route", "erp", policy="service")
    refused("no such earlier version", "versions", "get", "route", "erp", "999999")
    refused("keeps no earlier versions", "versions", "list", "job", "any")


def secrets():
    def reads():
        return {(it["action"], it["target"], it["protocol"]) for it in drover("audit", "--category", "secret")}

    # `policies put` and `definitions get` have returned these.
    before = reads()
    assert {("policy.read-secret", "service", "grpc"), ("route.read-secret", "erp", "grpc")} <= before, before
    drover("devices", "create", "fan")
    same(reads(), before)
    drover("devices", "get", "fan")
    drover("devices", "list")
    drover("policies", "list")
    same(rest("POST", "/devices/keys/regenerate", "iothubowner", {"policyKey": "both", "devices": [{"id": "fan"}]}), 200)
    same(reads() - before, {
        ("device.read-secret", "fan", "grpc"),
        ("device.read-secret", "*", "grpc"),
        ("policy.read-secret", "*", "grpc"),
        ("device.read-secret", "fan", "https"),
    })
    same(run("cluster", "join-token").returncode, 0)
    same(seen("--action", "join-token."), [("join-token.create", "policy", "iothubowner", "grpc")])


session = requests.Session()
drover("policies", "put", "service", "--permissions", "service-connect", "--primary-key", KEYS["service"])
doors()
refusals()
versions()
secrets()
everything = json.dumps(drover("audit", "--limit", "0"))
assert not any(secret in everything for secret in ["planted", *KEYS.values()]), everything
