# This file keeps the syntax of Python 3.10, whichever version a project targets.
# ruff: noqa: UP035, UP036, UP040, UP043, UP046, RUF100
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
import threading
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
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Generic, Literal, TypeAlias, TypeVar, final

import httpx

if sys.version_info >= (3, 11):
    from typing import NotRequired, Self, TypedDict
else:
    # httpx installs it.
    from typing_extensions import NotRequired, Self, TypedDict
