from __future__ import annotations

import asyncio
import builtins
import json
import math
import os
import random
import re
import secrets
import ssl
import sys
import time
from collections.abc import (
    AsyncGenerator,
    AsyncIterable,
    Callable,
    Generator,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from dataclasses import dataclass
from typing import Any, Generic, Literal, TypeAlias, TypeVar, final

import httpx

if sys.version_info >= (3, 11):
    from typing import NotRequired, Self, TypedDict
else:
    # httpx installs it.
    from typing_extensions import NotRequired, Self, TypedDict
