# This file keeps the syntax of Python 3.10, whichever version a project targets.
# ruff: noqa: RUF022, UP035, UP036, UP040, UP043, UP046, UP047, RUF100
# The subclasses of `RpcError` narrow the type of its `error`.
# pyright: reportIncompatibleVariableOverride=false
from __future__ import annotations

import asyncio
import base64
import builtins
import email.utils
import importlib.util
import inspect
import ipaddress
import json
import logging
import math
import os
import random
import re
import secrets
import ssl
import sys
import threading
import time
import types
import typing
import urllib.request
from collections import abc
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
from contextlib import closing, contextmanager
from dataclasses import dataclass
from datetime import date as _Date
from datetime import datetime as _Datetime
from typing import Any, Generic, Literal, TypeAlias, TypeVar, final
from uuid import UUID as _UUID

import httpx

if sys.version_info >= (3, 12):
    from typing import NotRequired, Self, TypedDict
elif typing.TYPE_CHECKING or importlib.util.find_spec("typing_extensions"):
    # Before Python 3.12, pydantic accepts only this `TypedDict`. On 3.10, httpx always installs it.
    from typing_extensions import NotRequired, Self, TypedDict
else:
    from typing import NotRequired, Self, TypedDict
