"""Lists and calls tools with PyPI's `mcp`. `call_tools` in ../shapes.py describes the input and the output."""

import asyncio
import json
import logging
import sys
from typing import Any
from unittest.mock import patch

from mcp import Client


async def main(url: str, revision: str, calls: list[dict[str, Any]]) -> None:
    # The client has no option for the revision that its handshake asks for.
    with patch("mcp.client.session.LATEST_HANDSHAKE_VERSION", min(revision, "2025-11-25")):
        async with Client(url, mode="auto" if revision == "2026-07-28" else "legacy") as client:
            tools = (await client.list_tools()).tools
            results = [await client.call_tool(**call) for call in calls]
            output = {"revision": client.protocol_version, "tools": tools, "results": results}
    print(json.dumps(output, default=lambda it: it.model_dump(by_alias=True, mode="json", exclude_unset=True)))


logging.basicConfig(level=logging.WARNING)
asyncio.run(main(**json.load(sys.stdin)))
