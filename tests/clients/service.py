"""A back end on Azure's service SDK for Python, unmodified. It calls each function that works over HTTPS, and checks the answers.

The hub has the device `mailbox` with two commands. The argument is the hub's `transfers.url`, a folder.
"""

import base64
import contextlib
import json
import os
import queue
import sys
import time
import urllib.request

from azure.iot.device import IoTHubDeviceClient, IoTHubModuleClient, MethodResponse
from azure.iot.hub import DigitalTwinClient, IoTHubConfigurationManager, IoTHubHttpRuntimeManager, IoTHubJobManager, IoTHubRegistryManager
from azure.iot.hub.protocol import models
from msrest.exceptions import HttpOperationError

from azure_device import use_port

HUB = os.environ["HUB"]
KEY, OTHER_KEY = (base64.b64encode(letter * 32).decode() for letter in (b"a", b"b"))
THUMBPRINT, OTHER_THUMBPRINT = "AB" * 20, "CD" * 32
MODEL = "dtmi:com:example:Pump;1"

registry = IoTHubRegistryManager.from_connection_string(HUB)


def same(actual, expected):
    assert actual == expected, f"{actual!r} is not {expected!r}"


@contextlib.contextmanager
def refused(status, name):
    try:
        yield
    except HttpOperationError as error:
        same((error.response.status_code, error.response.headers["iothub-errorcode"]), (status, name))
    else:
        raise AssertionError(f"no {name}")


def content(section):
    return {key: value for key, value in section.items() if not key.startswith("$")}


def devices():
    made = registry.create_device_with_sas("pump", OTHER_KEY, None, "disabled", status_reason="new")
    same((made.status, made.status_reason, made.last_activity_time.year), ("disabled", "new", 1))
    keys = made.authentication.symmetric_key
    same((keys.primary_key, len(base64.b64decode(keys.secondary_key))), (OTHER_KEY, 32))
    registry.update_device_with_sas("pump", made.etag, KEY, None, "enabled")
    read = registry.get_device("pump")
    same((read.status, read.status_reason, read.generation_id), ("enabled", None, made.generation_id))
    same(read.authentication.symmetric_key.as_dict(), {"primary_key": KEY, "secondary_key": keys.secondary_key})
    with refused(412, "PreconditionFailed"):
        registry.delete_device("pump", made.etag)
    with refused(409, "DeviceAlreadyExists"):
        registry.create_device_with_sas("pump", KEY, KEY, "enabled")

    made = registry.create_device_with_x509("own", THUMBPRINT, None, "enabled")
    same(made.authentication.x509_thumbprint.primary_thumbprint, THUMBPRINT)
    made = registry.update_device_with_x509("own", None, THUMBPRINT, OTHER_THUMBPRINT, "enabled")
    same(made.authentication.x509_thumbprint.secondary_thumbprint, OTHER_THUMBPRINT)
    made = registry.create_device_with_certificate_authority("signed", "enabled")
    made = registry.update_device_with_certificate_authority("signed", made.etag, "disabled")
    same((made.authentication.type, made.status), ("certificateAuthority", "disabled"))

    same(sorted(device.device_id for device in registry.get_devices()), ["mailbox", "own", "pump", "signed"])
    same(len(registry.get_devices(3)), 3)
    counts = registry.get_device_registry_statistics()
    same((counts.total_device_count, counts.enabled_device_count, counts.disabled_device_count), (4, 3, 1))
    registry.delete_device("signed", made.etag)
    with refused(404, "DeviceNotFound"):
        registry.get_device("signed")


def modules():
    made = registry.create_module_with_sas("pump", "ai", "us", OTHER_KEY, OTHER_KEY)
    same(made.managed_by, "us")
    registry.update_module_with_sas("pump", "ai", "them", made.etag, KEY, KEY)
    read = registry.get_module("pump", "ai")
    same((read.managed_by, read.authentication.symmetric_key.primary_key), ("them", KEY))
    registry.create_module_with_x509("pump", "one", None, THUMBPRINT, None)
    registry.create_module_with_certificate_authority("pump", "two", None)

    def kinds():
        return [module.authentication.type for module in registry.get_modules("pump")]

    same(kinds(), ["sas", "selfSigned", "certificateAuthority"])
    registry.update_module_with_certificate_authority("pump", "one", None, None)
    registry.update_module_with_x509("pump", "two", None, None, THUMBPRINT, None)
    same(kinds(), ["sas", "certificateAuthority", "selfSigned"])
    registry.delete_module("pump", "two")
    with refused(404, "ModuleNotFound"):
        registry.get_module("pump", "two")


def twins(get, update, replace, *ids):
    first = get(*ids)
    patch = models.Twin(tags={"site": "north"}, properties=models.TwinProperties(desired={"rate": 5, "old": 1}))
    twin = update(*ids, patch, first.etag)
    with refused(412, "PreconditionFailed"):
        update(*ids, patch, first.etag)
    # The whole twin is written back.
    twin.properties.desired["old"] = None
    twin.properties.reported["forged"] = True
    twin = update(*ids, twin, twin.etag)
    same((twin.tags, content(twin.properties.desired), content(twin.properties.reported)), ({"site": "north"}, {"rate": 5}, {}))
    replace(*ids, models.Twin(tags={"floor": 2}))
    twin = get(*ids)
    same((twin.tags, content(twin.properties.desired), twin.properties.desired["$version"]), ({"floor": 2}, {}, 4))


def bulk_and_queries():
    ids = [f"many-{number:02}" for number in range(25)]
    items = [models.ExportImportDevice(id=name, import_mode="create", tags={"lot": 7}) for name in [*ids, "pump"]]
    result = registry.bulk_create_or_update_devices(items)
    same((result.is_successful, [(one.device_id, one.error_code) for one in result.errors]), (False, [("pump", "DeviceAlreadyExists")]))
    item = models.ExportImportDevice(id=ids[0], import_mode="updateTwinIfMatchETag", twin_etag=registry.get_twin(ids[0]).etag, tags={"a": 1})
    same([registry.bulk_create_or_update_devices([item]).is_successful for _ in range(2)], [True, False])

    query = models.QuerySpecification(query="SELECT * FROM devices WHERE tags.lot = 7")
    pages = [registry.query_iot_hub(query, None, 10)]
    while pages[-1].continuation_token:
        pages.append(registry.query_iot_hub(query, pages[-1].continuation_token, 10))
    same([(page.type, len(page.items)) for page in pages], [("Twin", 10), ("Twin", 10), ("Twin", 5)])
    same(sorted(twin.device_id for page in pages for twin in page.items), ids)


def connect(kind, names, **options):
    with open(os.environ["CA"], encoding="ascii") as ca:
        text = f"HostName=localhost;{names};SharedAccessKey={KEY}"
        client = kind.create_from_connection_string(text, server_verification_cert=ca.read(), **options)

    def echo(request):
        client.send_method_response(MethodResponse.create_from_method_request(request, 501, [names, request.name, request.payload]))

    client.connect()
    client.on_method_request_received = echo
    return client


def methods():
    call = models.CloudToDeviceMethod(method_name="echo", payload={"a": 1})
    result = registry.invoke_device_method("pump", call)
    same((result.status, result.payload), (501, ["DeviceId=pump", "echo", {"a": 1}]))
    same(registry.invoke_device_module_method("pump", "ai", call).payload[0], "DeviceId=pump;ModuleId=ai")
    with refused(404, "DeviceNotOnline"):
        registry.invoke_device_method("own", call)
    same(registry.get_service_statistics().connected_device_count, 1)
    same(registry.get_device("pump").connection_state, "Connected")


def digital_twins(device):
    client = DigitalTwinClient.from_connection_string(HUB)
    patches = queue.Queue()
    device.on_twin_desired_properties_patch_received = patches.put
    device.patch_twin_reported_properties({"serial": "S1", "motor": {"__t": "c", "hours": 9}})
    for op, path, value, arrives in [
        ("add", "/motor/speed", {"low": 1, "high": 2}, {"motor": {"__t": "c", "speed": {"low": 1, "high": 2}}}),
        ("add", "/motor/mode", "eco", {"motor": {"__t": "c", "mode": "eco"}}),
        ("replace", "/motor/speed", {"low": 1}, {"motor": {"__t": "c", "speed": {"low": 1, "high": None}}}),
        ("add", "/valve", {"open": True, "$metadata": {}}, {"valve": {"__t": "c", "open": True}}),
        ("remove", "/valve", None, {"valve": None}),
    ]:
        client.update_digital_twin("pump", [{"op": op, "path": path, "value": value}])
        same(content(patches.get(timeout=60)), arrives)
    with refused(400, "ArgumentInvalid"):
        client.update_digital_twin("pump", [{"op": "add", "path": "/valve/open", "value": True}])

    device.patch_twin_reported_properties({"motor": {"mode": {"value": "slow", "ac": 200, "av": 6, "ad": "done"}}})
    twin = client.get_digital_twin("pump")
    same((twin["$dtId"], twin["$metadata"]["$model"], twin["serial"]), ("pump", MODEL, "S1"))
    same(content(twin["motor"]), {"hours": 9, "mode": "slow"})
    mode = twin["motor"]["$metadata"]["mode"]
    assert mode.pop("lastUpdateTime")
    same(mode, {"desiredValue": "eco", "desiredVersion": 6, "ackCode": 200, "ackVersion": 6, "ackDescription": "done"})
    found = registry.query_iot_hub(models.QuerySpecification(query=f"SELECT * FROM devices WHERE modelId = '{MODEL}'"))
    same([twin.device_id for twin in found.items], ["pump"])
    same(client.invoke_command("pump", "reboot", 3)[1:], ["reboot", 3])
    same(client.invoke_component_command("pump", "motor", "stop", "now", 1, 30)[1:], ["motor*stop", "now"])


def purge_and_feedback():
    runtime = IoTHubHttpRuntimeManager.from_connection_string(HUB)
    messages = runtime.protocol.cloud_to_device_messages
    same(registry.get_device("mailbox").cloud_to_device_message_count, 2)
    same(messages.purge_cloud_to_device_message_queue("mailbox").total_messages_purged, 2)
    # This function drops the answer. The layer below it can return it.
    runtime.receive_feedback_notification()
    for settle in (runtime.abandon_feedback_notification, runtime.complete_feedback_notification):
        answer = messages.receive_feedback_notification(raw=True).response
        same([(record["originalMessageId"], record["statusCode"]) for record in answer.json()], [("one", "Purged"), ("two", "Purged")])
        lock = answer.headers["etag"].strip('"')
        settle(lock)
    same(messages.receive_feedback_notification(raw=True).response.status_code, 204)
    with refused(412, "DeviceMessageLockLost"):
        runtime.complete_feedback_notification(lock)


def transfers(folder):
    jobs = IoTHubJobManager.from_connection_string(HUB)

    def run(**properties):
        job = jobs.create_import_export_job(models.JobProperties(output_blob_container_uri=folder, include_configurations=True, **properties))
        while job.status in ("enqueued", "running"):
            time.sleep(0.05)
            job = jobs.get_import_export_job(job.job_id)
        same((job.status, job.progress, job.failure_reason), ("completed", 100, None))
        return job

    def state():
        twin, module = registry.get_twin("pump"), registry.get_module("pump", "ai")
        credentials = [one.authentication.as_dict() for one in (registry.get_device("pump"), module)]
        return credentials, module.managed_by, twin.tags, content(twin.properties.desired), content(twin.properties.reported)

    configurations = IoTHubConfigurationManager.from_connection_string(HUB)
    slow = models.ConfigurationContent(device_content={"properties.desired.rate": 1})
    configurations.create_configuration(models.Configuration(id="slow", content=slow, target_condition="tags.lot = 8"))
    before = state()
    exported = run(type="export", output_blob_name="all.txt")
    with urllib.request.urlopen(f"{folder}/all.txt") as lines:
        same(len([json.loads(line) for line in lines]), 28 + 2)
    registry.delete_device("pump")
    configurations.delete_configuration("slow")
    imported = run(type="import", input_blob_container_uri=folder, input_blob_name="all.txt")
    same(state(), before)
    same(configurations.get_configuration("slow").content, slow)
    jobs.cancel_import_export_job(imported.job_id)
    same([(job.job_id, job.status) for job in jobs.get_import_export_jobs()], [(job.job_id, "completed") for job in (imported, exported)])


def main():
    devices()
    modules()
    twins(registry.get_twin, registry.update_twin, registry.replace_twin, "pump")
    twins(registry.get_module_twin, registry.update_module_twin, registry.replace_module_twin, "pump", "ai")
    bulk_and_queries()
    use_port(int(os.environ["MQTTS_PORT"]))
    device = connect(IoTHubDeviceClient, "DeviceId=pump", product_info=MODEL)
    module = connect(IoTHubModuleClient, "DeviceId=pump;ModuleId=ai")
    methods()
    digital_twins(device)
    device.shutdown()
    module.shutdown()
    purge_and_feedback()
    transfers(sys.argv[1])


main()
