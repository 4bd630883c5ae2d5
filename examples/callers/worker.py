"""Takes jobs and finishes them, also while nodes fail."""

import sys
import time

from jobs_client import Client, JobError

with Client(sys.argv[1:]) as client:
    while True:
        job = client.jobs.take(seconds=60)
        if job is None:
            time.sleep(1)
            continue
        try:
            client.jobs.finish(number=job["number"], attempt=job["attempt"], result=job["task"].upper())
            print("finished", job["number"], flush=True)
        except JobError as error:
            print("too late for", job["number"], error.error, flush=True)
