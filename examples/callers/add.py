"""Adds 1 to a counter, exactly once for each key on standard input. See docs/other-languages.md."""

import os
import sys

from counter_client import Client

urls = [f"https://{node}" for node in os.environ["NODES"].split(",")]
with Client(urls, token=os.environ["TOKEN"], ca="ca.pem", timeout=60) as client:
    for line in sys.stdin:
        print(client.counter.add(name=sys.argv[1], by=1, idempotency_key=line.strip() or None), flush=True)
