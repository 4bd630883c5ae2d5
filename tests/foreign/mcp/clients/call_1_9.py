"""The same as call.py, with release 1.9 of PyPI's `mcp`, whose newest revision is 2025-03-26."""

import asyncio
import json
import sys

from mcp import ClientSession
from mcp.client.streamable_http import streamablehttp_client


async def main(request):
    async with streamablehttp_client(request["url"]) as (read, write, _), ClientSession(read, write) as session:
        revision = (await session.initialize()).protocolVersion
        tools = (await session.list_tools()).tools
        results = [await session.call_tool(**call) for call in request["calls"]]
    output = {"revision": revision, "tools": tools, "results": results}
    print(json.dumps(output, default=lambda it: it.model_dump(by_alias=True, mode="json", exclude_unset=True)))


asyncio.run(main(json.load(sys.stdin)))
