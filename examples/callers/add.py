"""Adds 1 to a counter, exactly once for each key on standard input. See docs/other-languages.md."""

import http.client
import json
import os
import ssl
import sys
import time

tls = ssl.create_default_context(cafile="ca.pem")
nodes = [http.client.HTTPSConnection(node, context=tls, timeout=10) for node in os.environ["NODES"].split(",")]


def call(method: str, args: object, key: str) -> tuple[object, str]:
    headers = {"Authorization": f"Bearer {os.environ['TOKEN']}", "Idempotency-Key": key}
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        try:
            nodes[0].request("POST", f"/{method}", json.dumps(args), headers)
            reply = nodes[0].getresponse()
            body = reply.read()
            if reply.status == 200:
                return json.loads(body), reply.getheader("Idempotent-Replayed", "")
            if reply.status not in (502, 503, 504):
                raise RuntimeError(body.decode())
        except (OSError, http.client.HTTPException) as error:
            print(error, file=sys.stderr)
        nodes[0].close()
        nodes.append(nodes.pop(0))
        time.sleep(0.2)
    raise TimeoutError(f"the outcome of {key} is unknown")


for line in sys.stdin:
    print(*call("counter.add", {"name": sys.argv[1], "by": 1}, line.strip()), flush=True)
