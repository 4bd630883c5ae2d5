"""For `.ci/callers`: runs a program, and prints `true` before each reply that a node marks as a stored one."""

import runpy
import sys

import httpx

plain_init = httpx.Response.__init__


def init(response, *arguments, **options):
    plain_init(response, *arguments, **options)
    if "idempotent-replayed" in response.headers:
        print("true", end=" ")


httpx.Response.__init__ = init
sys.argv.pop(0)
runpy.run_path(sys.argv[0])
