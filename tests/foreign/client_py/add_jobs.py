"""For `.ci/callers`: adds a job for each line of standard input, and prints its number once its event has arrived.

It fails if the events have a gap or a repetition. If its argument contains `async`, it uses that client.
"""

import asyncio
import os
import sys

from jobs_client import AsyncClient, Client

URLS = [f"https://{node}" for node in os.environ["NODES"].split(",")]
OPTIONS = {"token": os.environ["TOKEN"], "ca": "ca.pem", "timeout": 60}


def check_follows(last, item):
    (event,) = item["events"]
    assert last in (0, event["added"] - 1), f"{item} follows job {last}"
    return event["added"]


def main():
    jobs = Client(URLS, **OPTIONS).jobs
    events = jobs.events()
    next(events)
    last = 0
    for line in sys.stdin:
        number = jobs.add(task=line)
        while last < number:
            last = check_follows(last, next(events))
        print(number, flush=True)


async def main_async():
    jobs = AsyncClient(URLS, **OPTIONS).jobs
    events = jobs.events()
    await anext(events)
    last = 0
    while line := await asyncio.to_thread(sys.stdin.readline):
        number = await jobs.add(task=line)
        while last < number:
            last = check_follows(last, await anext(events))
        print(number, flush=True)


if "async" in sys.argv[1]:
    asyncio.run(main_async())
else:
    main()
