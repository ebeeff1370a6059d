"""Shared by the scripts of this folder. Each runs once against a hub and once against PostgreSQL, and must print the same.

The variables PGHOST, PGPORT and so on name the server.
"""
import json
import os
from urllib.parse import quote

TABLES = ["alarms", "asset_members", "assets", "commands", "devices", "events", "geofences", "latest", "messages", "modules", "readings", "readings_hourly", "type_readings"]
READINGS = "SELECT time, device, name, value, text, stream_offset FROM readings ORDER BY stream_offset, name"
URL = "postgresql://{PGUSER}:{password}@{PGHOST}:{PGPORT}/{PGDATABASE}?sslmode=require".format(
    password=quote(os.environ["PGPASSWORD"], safe=""), **os.environ
)


def say(check, result):
    print(check, json.dumps(result, default=str), flush=True)
