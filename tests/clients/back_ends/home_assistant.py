"""The core of Home Assistant with its MQTT integration. Arguments: port, password.

It waits until it has discovered a sensor and a switch, turns the switch on, and prints each later change of a state.
"""

import asyncio
import logging
import os
import sys
import tempfile

from homeassistant import auth, bootstrap, config_entries, core, loader

PORT, PASSWORD = sys.argv[1:]
ENTITIES = ["sensor.power", "switch.relay"]


async def start():
    hass = core.HomeAssistant(os.path.abspath(tempfile.mkdtemp(dir=".")))
    open(hass.config.path("configuration.yaml"), "w").close()
    hass.config.skip_pip = True
    loader.async_setup(hass)
    hass.config_entries = config_entries.ConfigEntries(hass, {})
    await bootstrap.async_load_base_functionality(hass)
    hass.auth = await auth.auth_manager_from_config(hass, [], [])
    return hass


async def main():
    logging.basicConfig(level=logging.WARNING)
    hass = await start()
    changes = asyncio.Queue()
    hass.bus.async_listen("state_changed", core.callback(lambda event: changes.put_nowait(event.data["new_state"])))

    # The form that a person fills in. It tries the connection before it accepts.
    form = await hass.config_entries.flow.async_init("mqtt", context={"source": "user"})
    settings = {"broker": "127.0.0.1", "port": int(PORT), "username": "home", "password": PASSWORD}
    settings["other_settings"] = {"set_client_cert": False, "set_ca_cert": "off"}
    print("started")
    done = await hass.config_entries.flow.async_configure(form["flow_id"], settings)
    entry = done["result"]

    states = {}
    while any(states.get(entity) in (None, "unknown", "unavailable") for entity in ENTITIES):
        state = await changes.get()
        states[state.entity_id] = state.state
    print(f"found power={states['sensor.power']} relay={states['switch.relay']} over MQTT {entry.data['protocol']}")
    await hass.services.async_call("switch", "turn_on", {"entity_id": "switch.relay"}, blocking=True)
    while True:
        state = await changes.get()
        print(state.entity_id, state.state)


asyncio.run(main())
