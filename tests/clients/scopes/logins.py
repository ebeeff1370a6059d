"""A scoped caller gets no login that reaches beyond its scope: to common topics, or to a gateway's child in another scope."""

import json

import requests

from fleet import HTTPS, KEY, NORTH, PATIENCE_SECONDS, REFUSAL, WITH_KEY, create, drover, north, owner, retag, same

SECRET, THUMBPRINT = "correct horse battery", "ab" * 32
PASSWORD = {"password": {"secret": SECRET}}
BROKER_LOGINS = [PASSWORD, {"token": {"secret": SECRET}}, {"self_signed": {"primary": THUMBPRINT}}, {"certificate_authority": {}}, {"shared": {"user": "plugs"}}]
ADVICE = "ask a user or a policy without a scope to set this device's type and credential"


def typed(name):
    return {**NORTH, "deviceType": name}


def refused(text, cause):
    assert all(part in text for part in (REFUSAL, cause, ADVICE)), (cause, text)


def by_grpc(name, **request):
    # The text form of a bulk result escapes quotes.
    return north.outcome(name, request)[1].replace("\\'", "'")


def in_bulk(entry):
    return [by_grpc("Devices/ImportDevices", lines=[json.dumps(entry)]), north.rest("POST /devices", [entry]).text]


def publish(device, topic, password=SECRET):
    # The hub closes a connection whose body it has not read, so each publish has its own.
    return requests.post(f"{HTTPS}/ingest/{topic}", data="1", auth=(device, password), timeout=PATIENCE_SECONDS).status_code


def type_is_refused(device, name, cause):
    tags = typed(name)
    for text in [
        *(by_grpc(method, device_id=device, tags=json.dumps(tags)) for method in ("Twins/PatchTwin", "Twins/ReplaceTwin")),
        *(north.rest(f"{method} /twins/{device}", {"tags": tags}).text for method in ("PATCH", "PUT")),
        *(text for mode in ("updateTwin", "createOrUpdate") for text in in_bulk({"id": device, "importMode": mode, "tags": tags})),
    ]:
        refused(text, cause)


def login_is_refused(device, cause):
    for login in BROKER_LOGINS:
        refused(by_grpc("Devices/UpdateDevice", id=device, authentication=login), cause)
    body = {"authentication": {"type": "selfSigned", "x509Thumbprint": {"primaryThumbprint": THUMBPRINT}}}
    for text in [north.rest(f"PUT /devices/{device}", body, **{"If-Match": "*"}).text, *in_bulk({"id": device, "importMode": "update", **body})]:
        refused(text, cause)
    same(publish(device, "homeassistant/x"), 401)


def ordinary_devices_work():
    north.call("Devices/CreateDevice", id="n-plain", tags=json.dumps(typed("aws")), authentication={"token": {}})
    north.call("Devices/UpdateDevice", id="n-plain", authentication=PASSWORD)
    north.call("Twins/PatchTwin", device_id="n-plain", tags='{"deviceType": null}')
    same([publish("n-plain", topic) for topic in ("n-plain/x", "homeassistant/x")], [204, 403])
    for floor, caller in enumerate((north, owner)):
        tags = {**NORTH, "floor": floor}
        caller.rest("POST /devices", [{"id": "n-plain", "importMode": "createOrUpdate", "tags": tags}])
        same(owner.rest("GET /twins/n-plain").json()["tags"], {**tags, "mqttIsolated": True})


def no_device_gets_a_type_with_common_topics():
    made = drover("types", "put", "chatty", json.dumps({"own": ["{device}/#"], "common": {"subscribe": ["news/#"]}}))
    assert made.returncode == 0, made
    create(owner, "n-chatty", typed("chatty"))
    for name in ("esphome", "chatty"):
        cause, tags = f"the type {name} has common topics", typed(name)
        for device in ("n-spy", "n-plain~spy"):
            request = {"id": device, "tags": json.dumps(tags), "authentication": PASSWORD}
            for text in [
                by_grpc("Devices/CreateDevice", **request),
                by_grpc("Devices/BulkCreateDevices", devices=[request]),
                north.rest(f"PUT /devices/{device}", {"tags": tags}).text,
                *in_bulk({"id": device, "importMode": "create", "tags": tags}),
            ]:
                refused(text, cause)
        type_is_refused("n-plain", name, cause)
    same(publish("n-plain", "homeassistant/x"), 403)


def a_device_with_common_topics_gets_no_login():
    create(owner, "n-esp", typed("esphome"))
    login_is_refused("n-esp", "the type esphome has common topics")
    # Its keys are no login to the broker, and the rest works as usual.
    north.call("Devices/UpdateDevice", id="n-esp", authentication=WITH_KEY, status_reason="checked")
    north.call("Devices/RotateKeys", id="n-esp", secondary=True)
    same(publish("n-esp", "homeassistant/x", KEY), 401)
    north.call("Twins/ReplaceTwin", device_id="n-esp", tags=json.dumps({**typed("esphome"), "floor": 1}))
    owner.call("Devices/UpdateDevice", id="n-esp", authentication=PASSWORD)
    same(publish("n-esp", "homeassistant/sensor/n-esp/x/config"), 204)
    north.call("Devices/DeleteDevice", id="n-esp")


def a_gateway_with_a_child_elsewhere_gets_no_login():
    for device, tags in {"n-hub": NORTH, "n-hub~own": {}, "n-hub~lent": {"site": "east"}}.items():
        create(owner, device, tags)
    cause = "a child of the gateway is outside it"
    login_is_refused("n-hub", cause)
    type_is_refused("n-hub", "thingsboard", cause)
    retag("n-hub~lent", site=None)
    north.call("Devices/UpdateDevice", id="n-hub", authentication=PASSWORD)
    north.call("Twins/PatchTwin", device_id="n-hub", tags=json.dumps(typed("thingsboard")))


def common_topics_of_generic_count_for_a_device_without_a_type():
    made = drover("types", "put", "generic", json.dumps({"own": ["{device}/#"], "common": {"subscribe": ["news/#"]}}))
    assert made.returncode == 0, made
    refused(by_grpc("Devices/CreateDevice", id="n-spy", tags=json.dumps(NORTH)), "the type generic has common topics")


for step in (
    ordinary_devices_work,
    no_device_gets_a_type_with_common_topics,
    a_device_with_common_topics_gets_no_login,
    a_gateway_with_a_child_elsewhere_gets_no_login,
    common_topics_of_generic_count_for_a_device_without_a_type,
):
    print("step", step.__name__)
    step()
