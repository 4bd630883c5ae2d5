"""The official clients list and call every tool of `every_shape`."""

import json
import subprocess
from importlib import import_module
from pathlib import Path
from typing import Any

from processes import WAIT_SECONDS_MAX

REVISIONS = ["2026-07-28", "2025-11-25", "2025-06-18"]
# The command of each client, and the revisions that it speaks.
CLIENTS = {
    "mcp": ("python -W default call.py", REVISIONS),
    "@modelcontextprotocol/sdk": ("node call.mjs sdk", REVISIONS[1:]),
    "@modelcontextprotocol/client": ("node call.mjs client", REVISIONS),
    "mcp 1.9": ("mcp-python-1.9/bin/python call_1_9.py", ["2025-03-26"]),
    "@modelcontextprotocol/sdk 1.12": ("node call.mjs sdk-1.12", ["2025-03-26"]),
    "rmcp": ("./rmcp-call", REVISIONS),
}
MESSAGES = Path(__file__).resolve().parents[1] / "shapes.json"
# The methods whose message is not an object with only named fields.
WRAPPED = {"open", "route", "color", "external", "internal", "adjacent", "untagged"}

# A method, its arguments, and either the structured reply or a part of the error's text.
Case = tuple[str, dict[str, Any], dict[str, Any] | str]
OTHER_CASES: list[Case] = [
    ("flag", {}, {"result": True}),
    ("touch", {}, {"result": None}),
    ("repeat", {"text": "ab"}, {"result": "abab"}),
    ("repeat", {"text": "ab", "times": 1}, {"result": "ab"}),
    ("range", {"first": 1, "last": 3}, {"result": [1, 2, 3]}),
    ("range", {"first": 1, "last": 256}, "invalid_argument"),
    ("length", {"text": "abc", "limit": 9}, {"result": 3}),
    ("length", {"text": "", "limit": 9}, {"result": None}),
    ("divide", {"dividend": 6, "divisor": 3}, {"result": 2}),
    ("divide", {"dividend": 7, "divisor": 3}, '{"Remainder":{"remainder":1}}'),
]


def call_tools(work: Path, command: str, **request: Any) -> Any:
    """Runs a client, and fails if it prints a warning.

    A client reads a JSON object with `url`, `revision` and `calls`, each with `name` and `arguments`. It prints one
    with the negotiated `revision`, the `tools` and the `results`.
    """
    text = json.dumps(request)
    client = subprocess.run(
        command.split(), cwd=work, input=text, text=True, capture_output=True, check=False, timeout=WAIT_SECONDS_MAX
    )
    assert (client.returncode, client.stderr) == (0, ""), client.stderr
    return json.loads(client.stdout)


def cases_for(command: str) -> list[Case]:
    # JavaScript rounds integers above 2^53.
    parse_int = (lambda digits: int(float(digits))) if command.startswith("node") else None
    return OTHER_CASES + [
        (method, {"value": message}, {"result": message}) if method in WRAPPED else (method, message, message)
        for method, messages in json.loads(MESSAGES.read_text(), parse_int=parse_int).items()
        for message in messages
    ]


def assert_fits(value: object, schema: object) -> None:
    # The linters do not have this package.
    validator = import_module("jsonschema").Draft202012Validator
    validator.check_schema(schema)
    assert validator(schema).is_valid(value), f"{value} does not fit {schema}"


def check(work: Path, client: str, url: str, revision: str) -> str:
    command, _ = CLIENTS[client]
    cases = cases_for(command)
    calls = [{"name": f"shape_{method}", "arguments": arguments} for method, arguments, _ in cases]
    output = call_tools(work, command, url=url, revision=revision, calls=calls)
    assert output["revision"] == revision, output["revision"]
    tools = {tool["name"].removeprefix("shape_"): tool for tool in output["tools"]}
    assert set(tools) == {method for method, _, _ in cases}, list(tools)
    for (method, arguments, expected), result in zip(cases, output["results"], strict=True):
        text = result["content"][0]["text"]
        if isinstance(expected, str):
            assert result.get("isError") and expected in text, (method, result)
            continue
        assert not result.get("isError"), (method, result)
        assert result["structuredContent"] == json.loads(text) == expected, (method, result)
        assert_fits(arguments, tools[method]["inputSchema"])
        assert_fits(expected, tools[method]["outputSchema"])
    return f"{len(tools)} tools, {len(calls)} calls"
