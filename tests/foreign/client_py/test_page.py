"""The commands and the worker of docs/python.md, with a leader that is killed under it."""

import os
import re
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

import jobs_client

ROOT = Path(__file__).parents[3]
JOBS = 300


def free_urls():
    with ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(3)]
        return [f"http://127.0.0.1:{listener.getsockname()[1]}" for listener in listeners]


def test_the_worker_finishes_each_job_once(tmp_path, request):
    def start(*command):
        process = subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True)
        request.addfinalizer(process.wait)
        request.addfinalizer(process.terminate)
        return process

    urls = free_urls()
    peers = ",".join(f"{number}={url}" for number, url in enumerate(urls, 1))
    serve = [os.environ["PATH_OF_JOBS"], "serve", f"--peers={peers}"]
    nodes = [start(*serve, f"--id={n}", f"--data={n}", f"--listen={url[7:]}") for n, url in enumerate(urls, 1)]
    client = jobs_client.Client(urls[0])
    for _ in range(JOBS - 1):
        client.jobs.add(task="print")
    # The worker calls the first node, so that one must lead.
    subprocess.run([serve[0], "member", "transfer", "1", f"--endpoints={urls[0]}"], check=True)

    page = (ROOT / "docs/python.md").read_text()
    source = (ROOT / "examples/callers/worker.py").read_text()
    assert source in page and source.count("\n") < 20
    (tmp_path / "worker.py").write_text(source)
    script = "".join(re.findall(r"(?s)```sh\n(.*?)```", page))
    script = re.sub(r"http://127.0.0.1:710(\d)", lambda found: urls[int(found[1]) - 1], script)
    worker = start("timeout", "120", "bash", "-ec", script)
    assert worker.stdout.readline() == f"{JOBS}\n"
    for number in range(1, JOBS + 1):
        assert worker.stdout.readline() == f"finished {number}\n"
        if number == 20:
            nodes[0].kill()
    assert jobs_client.Client(urls).jobs.open() == 0
