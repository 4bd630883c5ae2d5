"""Tools on secured clusters: the commands of docs/mcp.md, permissions, and killed leaders."""

import itertools
import json
import os
import random
import re
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from threading import Event
from typing import Any
from unittest.mock import patch

from processes import (
    NETWORK_ERRORS,
    WAIT_SECONDS_MAX,
    Cluster,
    free_address,
    run,
    spawn,
    wait_until,
)
from shapes import REVISIONS

ROOT = Path(__file__).resolve().parents[3]
JOBS_TOOLS = ["jobs_add", "jobs_finish", "jobs_open", "jobs_take"]
INVALID_PARAMS = -32602
WRITERS = 6
WRITER_IDLE_SECONDS = 0.02
# After this many kills, a run without a retry shows that the test has missed the calls.
KILLS_FOR_A_RETRY = 5
# What a reader does, or takes long enough for, at these places of the page.
READER = {
    "# in a second terminal": "> exports &\nuntil grep -qs QUEUE_KEY exports; do sleep 0.2; done; . ./exports",
    "# for assistants that run on Node.js": """
for url in ${QUEUE_ENDPOINTS//,/ }; do
    until curl -fs --cacert "$QUEUE_CA" --oauth2-bearer "$TOKEN" -d '{}' "$url/jobs.open"; do sleep 0.5; done
done""",
}
# The page has its reader copy the example `jobs` onto the path.
INSTALL_QUEUE = 'install -D "$(type -P jobs)" bin/queue\nPATH=$PWD/bin:$PATH\n'
# Follows the commands of the page: a client on Node.js uses their configuration and environment, as an assistant would.
ASSISTANT = """
if grep "$TOKEN" .mcp.json; then exit 1; fi
node -p 'JSON.stringify({...require("./.mcp.json").mcpServers.jobs, revision: "2025-11-25",
    calls: [{name: "jobs_open"}]}).replace("${TOKEN}", process.env.TOKEN)' | node call.mjs sdk > assistant.json
kill $! && wait $!
"""


@dataclass
class Caller:
    """Sends single requests to one node, in the newest revision."""

    cluster: Cluster
    address: str
    token: str
    headers: dict[str, str] = field(default_factory=dict)

    def post(self, method: str, **params: Any) -> tuple[int, Any]:
        headers = {"Content-Type": "application/json", "Accept": "application/json, text/event-stream"}
        headers |= {"MCP-Protocol-Version": REVISIONS[0], "Mcp-Method": method, **self.headers}
        if "name" in params:
            headers["Mcp-Name"] = params["name"]
        if self.token:
            headers["Authorization"] = f"Bearer {self.token}"
        params["_meta"] = {
            "io.modelcontextprotocol/protocolVersion": REVISIONS[0],
            "io.modelcontextprotocol/clientCapabilities": {},
        }
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
        with closing(self.cluster.connect(self.address)) as connection:
            connection.request("POST", "/mcp", body, headers)
            reply = connection.getresponse()
            return reply.status, json.loads(reply.read())

    def tools(self) -> list[str]:
        return sorted(tool["name"] for tool in self.post("tools/list")[1]["result"]["tools"])

    def call(self, tool: str, **arguments: Any) -> Any:
        """Returns the structured reply, the text of a failed call, or the code of a protocol error."""
        _, reply = self.post("tools/call", name=tool, arguments=arguments)
        if "result" not in reply:
            return reply.get("error", reply)["code"]
        result = reply["result"]
        return result["content"][0]["text"] if result.get("isError") else result["structuredContent"]


def add_token(cluster: Cluster, *options: str) -> list[Caller]:
    """Returns a caller with the new token for each node."""
    token = run(cluster.directory, cluster.binary, "token", "add", *options).strip()
    callers = [Caller(cluster, address, token) for address in cluster.addresses]
    wait_until("all nodes know the token", lambda: all(it.post("tools/list")[0] == 200 for it in callers))
    return callers


def three_free_ports() -> int:
    while True:
        first = int(free_address().split(":")[1])
        with suppress(OSError):
            for port in (first + 1, first + 2):
                socket.create_server(("127.0.0.1", port)).close()
            return first


def check_page(work: Path) -> str:
    page = (ROOT / "docs/mcp.md").read_text().replace("7101", str(three_free_ports()))
    rust, python, script = (
        "".join(re.findall(rf"^```{language}\n(.*?)^```", page, re.MULTILINE | re.DOTALL))
        for language in ("rust,ignore", "python", "sh")
    )
    for comment, commands in READER.items():
        assert comment in script, f"the page lacks `{comment}`"
        script = script.replace(comment, commands)
    (work / "work.py").write_text(python)
    log = work / "page.log"
    shell = spawn(["bash", "-ec", INSTALL_QUEUE + script + ASSISTANT], log, start_new_session=True)
    try:
        assert shell.wait(WAIT_SECONDS_MAX) == 0, log.read_text()
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
    assert re.search(r"finished .*'worker': '[^']*assistant'", log.read_text()), log.read_text()
    assistant = json.loads((work / "assistant.json").read_text())
    assert sorted(tool["name"] for tool in assistant["tools"]) == JOBS_TOOLS, assistant
    assert assistant["results"][0]["structuredContent"] == {"result": 0}, assistant
    assert rust in (ROOT / "examples/jobs.rs").read_text().replace("\n    ", "\n"), "the listing is not in the example"
    return "a job is added, taken and finished"


def check_store(work: Path) -> str:
    plain = Cluster("traitwire", work / "store", "--admin", size=1)
    assert Caller(plain, plain.addresses[0], plain.token).post("tools/list")[1]["code"] == "unimplemented"
    with patch.dict(os.environ, TRAITWIRE_MCP="true"):
        store = Cluster("traitwire", work / "store-mcp", "--write=notes/", size=1)
    writer, (reader,) = Caller(store, store.addresses[0], store.token), add_token(store, "reader", "--read=notes/")
    assert writer.tools() == ["delete", "get", "put", "range"], writer.tools()
    assert reader.tools() == ["get", "range"], reader.tools()
    writer.call("put", key="notes/1", value="first", version=0)
    assert "permission_denied" in writer.call("put", key="other", value="first", version=0)
    assert "permission_denied" in reader.call("put", key="notes/1", value="second", version=1)
    assert "permission_denied" in reader.call("get", key="other")
    assert reader.call("get", key="notes/1")["value"] == "first"
    return "tools only with --mcp, within the prefixes of a token"


def check_permissions(jobs: Cluster) -> str:
    for reader in add_token(jobs, "reader", "--query"):
        writer = replace(reader, token=jobs.token)
        assert writer.tools() == JOBS_TOOLS, writer.tools()
        assert reader.tools() == ["jobs_open"], reader.tools()
        assert "permission_denied" in reader.call("jobs_add", task="refused")
        for unmarked in ("jobs_outbox", "jobs.outbox", "jobs_delivered", "jobs_give_back", "member_list"):
            assert writer.call(unmarked) == INVALID_PARAMS, unmarked
        for stranger, status in [
            (replace(writer, token=""), 401),
            (replace(writer, token="wrong"), 401),
            (replace(writer, headers={"Origin": "https://other.example"}), 403),
        ]:
            assert stranger.post("tools/list")[0] == status
            assert stranger.post("tools/call", name="jobs_add", arguments={"task": "refused"})[0] == status
        assert reader.call("jobs_open") == {"result": 0}
    return "each node refuses commands of a query token, unmarked methods, strangers and other origins"


def add_job(jobs: Cluster, key: str) -> tuple[int, int]:
    """Tries random nodes until one adds the job. Returns its number, and how many attempts a node received in vain."""
    retries, reply, deadline = 0, None, time.monotonic() + WAIT_SECONDS_MAX
    while time.monotonic() < deadline:
        time.sleep(WRITER_IDLE_SECONDS)
        caller = Caller(jobs, random.choice(jobs.addresses), jobs.token)
        try:
            reply = caller.call("jobs_add", task=key, idempotency_key=key)
        except ConnectionRefusedError:
            continue
        except NETWORK_ERRORS as error:
            reply = error
        if isinstance(reply, dict):
            return reply["result"], retries
        retries += 1
    raise AssertionError(f"no node adds {key}: {reply}")


def check_kills(jobs: Cluster, kills: int) -> str:
    added: dict[str, tuple[int, int]] = {}
    stopping = Event()

    def write(writer: int) -> None:
        for turn in itertools.takewhile(lambda _: not stopping.is_set(), itertools.count()):
            key = f"job-{writer}-{turn}"
            added[key] = add_job(jobs, key)

    def wait_for_jobs(count: int) -> None:
        wait_until("jobs are added", lambda: len(added) >= count)

    with ThreadPoolExecutor(WRITERS) as pool:
        writers = pool.map(write, range(WRITERS))
        try:
            for kill in range(kills):
                wait_for_jobs(len(added) + 2 * WRITERS)
                jobs.kill_and_restart(turn=2 * kill)
        finally:
            stopping.set()
        list(writers)
    # A second run of a call would use up a number.
    numbers, count = sorted(number for number, _ in added.values()), jobs.call("jobs.open", {})
    assert numbers == list(range(1, count + 1)), f"{len(numbers)} keys have added {count} jobs"
    retried = [key for key, (_, retries) in added.items() if retries]
    assert retried or kills < KILLS_FOR_A_RETRY, "no kill has hit a call"
    for key in retried:
        assert add_job(jobs, key)[0] == added[key][0], f"{key} gets another reply"
    return f"{kills} leaders killed, {count} calls ran once, {len(retried)} of them were retried"
