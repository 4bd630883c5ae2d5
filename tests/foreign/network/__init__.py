"""A private network for tests: hosts in namespaces, on one bridge, with a mock name server.

Call `isolate()` first. Nothing in the network has a route out of it, and its processes end with the script.
"""

from .hosts import GATEWAY, Host, isolate
from .name_server import NameServer

__all__ = ["GATEWAY", "Host", "NameServer", "isolate"]
