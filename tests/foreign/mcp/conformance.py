"""Runs all server scenarios of the conformance suite, and names the checks that do not apply."""

import json
import re
from fnmatch import fnmatchcase
from pathlib import Path

from processes import WAIT_SECONDS_MAX, spawn

# The checks that may fail, by reason: patterns of `scenario` or `scenario:check`. No other may fail or warn.
LEFT_OUT = {
    "The server offers only tools.": [
        "caching:sep-2549-prompts-*",
        "caching:sep-2549-resources-*",
        "completion-complete",
        "logging-set-level",
        "prompts-*",
        "resources-*",
        "sep-2164-resource-not-found",
    ],
    "A method returns JSON, and no other kind of content.": [
        "tools-call-audio",
        "tools-call-embedded-resource",
        "tools-call-image",
        "tools-call-mixed-content",
    ],
    "A method sends nothing before its reply.": ["tools-call-with-logging", "tools-call-with-progress"],
    "A method asks the client for nothing, so it needs none of the client's capabilities.": [
        "elicitation-*",
        "input-required-result-*",
        "server-stateless:sep-2575-missing-capability-http-400",
        "server-stateless:sep-2575-server-rejects-undeclared-capability",
        "tools-call-elicitation",
        "tools-call-sampling",
    ],
    "The server has no sessions, which are optional.": [
        "server-sse-multiple-streams:server-sse-multiple-streams-session",
        "server-sse-polling:server-sse-polling-session",
    ],
    "Schemas come from Rust types, so no tool has the suite's schema or an `x-mcp-header`.": [
        "http-custom-header-server-validation",
        "json-schema-2020-12",
    ],
}
# The scenarios that must have run, so that a suite that stops early or skips them is noticed.
TOOLS = {"tools-list", "tools-call-simple-text", "tools-call-error"}
REQUIRED = {
    "2026-07-28": TOOLS | {"server-stateless", "http-header-validation", "caching", "dns-rebinding-protection"},
    "2025-11-25": TOOLS | {"server-initialize", "ping", "dns-rebinding-protection"},
    "2025-06-18": TOOLS | {"server-initialize", "ping"},
}


def is_left_out(scenario: str, check: str) -> bool:
    names = (scenario, f"{scenario}:{check}")
    return any(fnmatchcase(name, pattern) for patterns in LEFT_OUT.values() for pattern in patterns for name in names)


def check(work: Path, url: str, revision: str) -> str:
    results = work / f"conformance-{revision}"
    options = [f"--url={url}", "--suite=all", f"--spec-version={revision}", f"--output-dir={results}"]
    spawn(["node_modules/.bin/conformance", "server", *options], results.with_suffix(".log")).wait(WAIT_SECONDS_MAX)
    passed, left_out, failed = [], 0, []
    for file in sorted(results.glob("*/checks.json")):
        scenario = re.sub(r"^server-|-\d{4}-\d\d-\d\dT.*", "", file.parent.name)
        for it in json.loads(file.read_text()):
            has_failed = it["status"] in ("FAILURE", "WARNING")
            if is_left_out(scenario, it["id"]):
                left_out += has_failed
            elif has_failed:
                failed.append(f"{scenario}:{it['id']}: {it.get('errorMessage', it['description'])}")
            elif it["status"] == "SUCCESS":
                passed.append(scenario)
    assert not failed, "\n".join(failed)
    assert REQUIRED[revision] <= set(passed), f"not run: {REQUIRED[revision] - set(passed)}"
    return f"{len(passed)} checks pass, {left_out} do not apply"
