"""Takes jobs and finishes them, also while nodes fail."""

import sys
import time

from jobs_client import Client, RpcError

with Client(sys.argv[1:]) as client:
    while True:
        try:
            job = client.jobs.take(seconds=60)
            if job is None:
                time.sleep(1)
                continue
            client.jobs.finish(number=job["number"], attempt=job["attempt"], result=job["task"].upper())
            print("finished", job["number"], flush=True)
        except RpcError as error:
            print(error, file=sys.stderr)
            time.sleep(1)
