"""A device that registers by itself with Azure's SDK for Python, unmodified, and then connects with what it was told.

The argument is a JSON object: `ca`, `port`, `websocket`, `host`, `idScope`, `registrationId`, and either `key` or `certificate` and
`certificateKey` (files). A `payload` goes to the webhook.
"""

import json
import sys

from azure.iot.device import X509, IoTHubDeviceClient, Message, ProvisioningDeviceClient

from azure_device import say, use_port


def main(given):
    use_port(given["port"])
    with open(given["ca"], encoding="ascii") as file:
        options = {"server_verification_cert": file.read(), "websockets": given["websocket"]}
    who = (given["host"], given["registrationId"], given["idScope"])
    if "key" in given:
        registering = ProvisioningDeviceClient.create_from_symmetric_key(*who, given["key"], **options)
    else:
        certificate = X509(given["certificate"], given["certificateKey"])
        registering = ProvisioningDeviceClient.create_from_x509_certificate(*who, certificate, **options)
    registering.provisioning_payload = given.get("payload")
    try:
        result = registering.register()
    except Exception as error:  # pylint: disable=broad-except
        say("refused", type(error).__name__)
        return
    state = result.registration_state
    said = {"status": result.status, "hub": state.assigned_hub, "device": state.device_id, "substatus": state.sub_status}
    say("registered", json.dumps(said))
    say("payload", state.response_payload)

    where = (state.assigned_hub, state.device_id)
    if "key" in given:
        device = IoTHubDeviceClient.create_from_symmetric_key(given["key"], *where, **options)
    else:
        device = IoTHubDeviceClient.create_from_x509_certificate(certificate, *where, **options)
    device.send_message(Message("registered by itself"))
    say("telemetry acknowledged")
    device.shutdown()


main(json.loads(sys.argv[1]))
