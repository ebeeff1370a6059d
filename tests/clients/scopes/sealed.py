"""Waits until all telemetry is sealed, and compares the SQL tables again."""

import tables
from fleet import owner, until

with owner.connect() as hub:
    ends = hub.execute("SELECT shard, max(stream_offset) FROM messages GROUP BY 1").fetchall()
for shard, offset in ends:
    until(f"the segments of shard {shard}", lambda: owner.call("Past/TraceMessage", shard=shard, offset=offset).sealed)
tables.main()
