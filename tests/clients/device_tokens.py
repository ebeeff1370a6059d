"""A device on Azure's blocking client that is given tokens in place of a key. It asks for a command and a method, without handlers.

The argument is a JSON object: `ca`, `port`, and `tokens`: a forged one and two valid ones.
"""

import json
import pathlib
import sys

from azure.iot.device import IoTHubDeviceClient, MethodResponse
from azure.iot.device.exceptions import CredentialError

from azure_device import say, say_command, say_method, use_port


def main(given):
    use_port(given["port"])
    forged, first, second = given["tokens"]
    ca = pathlib.Path(given["ca"]).read_text(encoding="ascii")
    client = IoTHubDeviceClient.create_from_sastoken(first, server_verification_cert=ca, connection_retry=False)
    client.connect()
    # A connected client connects again with the new token.
    client.update_sastoken(second)

    # The first call subscribes.
    client.receive_method_request(block=False)
    say("listening")
    say_command(client.receive_message())
    request = client.receive_method_request()
    say_method(request)
    client.send_method_response(MethodResponse.create_from_method_request(request, 200, {"echo": request.payload}))
    try:
        client.update_sastoken(forged)
    except CredentialError:
        say("refused")
    client.shutdown()


main(json.loads(sys.argv[1]))
