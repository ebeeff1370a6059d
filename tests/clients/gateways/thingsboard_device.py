"""A device with ThingsBoard's SDK. Arguments: port, token."""

import queue
import sys
import time

from tb_device_mqtt import TBDeviceMqttClient

port, token = sys.argv[1:]
client = TBDeviceMqttClient("127.0.0.1", int(port), token)
commands, answers = queue.Queue(), queue.Queue()
client.set_server_side_rpc_request_handler(lambda number, call: commands.put((number, call)))
client.subscribe_to_attribute("interval", lambda changed, _: print("desired", changed["interval"]))
client.connect()
while not client.rate_limits_received:
    time.sleep(0.05)

client.send_attributes({"model": "X1"})
client.request_attributes(client_keys=["model"], callback=lambda found, _: answers.put(found))
assert answers.get(timeout=60)["client"] == {"model": "X1"}

while commands.empty():
    client.send_telemetry({"ts": int(time.time() * 1000), "values": {"temperature": 30}})
    time.sleep(0.2)
number, call = commands.get()
assert call["method"] == "cooler", call
client.send_rpc_reply(number, {"done": True})
print("command", call["params"])
sys.stdin.read()
