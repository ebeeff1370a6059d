"""Compares each SQL table in a scope with the same table and a WHERE. It needs the fleet and the truck of `trucks.py`."""

from fleet import OWN, north, owner, same

IDS = ", ".join(f"'{it}'" for it in [*OWN, "n-pump/ai", "n-hall", "n-reefer"])
# A scope does not see which group holds an alarm.
COLUMNS = {
    **dict.fromkeys("commands devices latest messages modules readings readings_hourly".split(), "*"),
    "alarms": "raised, device, rule, severity, text, cleared, acknowledged",
    "events": "time, device, source, shard, stream_offset, CASE WHEN source <> 'alarms' THEN body END",
}
# The last ones read sealed messages by columns.
STATEMENTS = [
    *(f"SELECT {columns} FROM {table} WHERE @" for table, columns in COLUMNS.items()),
    "SELECT * FROM readings WHERE device IN ('n-fan', 'south-pump') AND @",
    "SELECT time, device, shard, stream_offset FROM messages WHERE @",
    "SELECT count(*) FROM messages WHERE device = 'n-pump' AND @",
    "SELECT device, avg(value) FROM readings WHERE name = 'temperature' AND time > now() - interval '1 day' AND @ GROUP BY 1",
]
OF_DEFINITIONS = {
    "assets": ("asset, label, tags", f"asset IN ({IDS})"),
    "asset_members": ("*", f"asset IN ({IDS}) AND member IN ({IDS})"),
    "geofences": ("*", "name = 'port'"),
    "type_readings": ("*", "device_type = 'reefer'"),
}
# What the scope has of the truck.
TRUCK = {
    "SELECT name, value FROM readings WHERE device LIKE 'truck%'": [("temperature", 55), ("temperature", 56)],
    "SELECT name, value FROM readings WHERE device = 'truck'": [("temperature", 55), ("temperature", 56)],
    "SELECT name, sum(count)::int, sum(sum) FROM readings_hourly WHERE device LIKE 'truck%' GROUP BY 1": [("temperature", 2, 111)],
    "SELECT name FROM latest WHERE device LIKE 'truck%'": [("temperature",)],
    "SELECT count(*) FROM messages WHERE device LIKE 'truck%'": [(1,)],
    "SELECT count(*) FROM commands WHERE device = 'truck'": [(0,)],
    "SELECT rule, assignee FROM alarms WHERE device = 'truck'": [("hot", None)],
}


def rows(connection, statement):
    return sorted(connection.execute(statement), key=repr)


def main():
    with owner.connect() as hub, north.connect() as own:
        tables = rows(own, "SELECT table_name FROM information_schema.tables WHERE table_schema = 'public'")
        same(sorted(name for (name,) in tables), sorted([*COLUMNS, *OF_DEFINITIONS]), "tables that this test knows")
        for statement in STATEMENTS:
            expected = rows(hub, statement.replace("@", f"device IN ({IDS})"))
            assert expected, statement
            same(rows(own, statement.replace("@", "device NOT LIKE 'truck%'")), expected, statement)
        for table, (columns, condition) in OF_DEFINITIONS.items():
            expected = rows(hub, f"SELECT {columns} FROM {table} WHERE {condition}")
            same((len(expected), rows(own, f"SELECT {columns} FROM {table}")), (1, expected), table)
        for statement, expected in TRUCK.items():
            same(rows(own, statement), expected, statement)
        assert "south" not in str(rows(own, "SELECT * FROM events"))
        same(rows(hub, "SELECT count(*) FROM readings WHERE device = 'truck' AND name = 'south'"), [(3,)])


if __name__ == "__main__":
    main()
