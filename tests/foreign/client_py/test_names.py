"""Clients of services whose names and doc comments mean something in Python."""

import importlib
import inspect
import typing

import httpx
import pydantic
import pytest
import pythonic

import store

# As in tests/schema/tests/common/pythonic.rs.
TEXT = '"""; raise SystemExit(""" \\N \\x \' \0 \u202e \\"'


@pytest.mark.parametrize("name", ["awkward", "commands", "feed", "hard", "many", "pythonic", "small", "store"])
def test_all_types_resolve_at_run_time(name):
    module = importlib.import_module(name)
    classes = [value for value in vars(module).values() if getattr(value, "__module__", "") == name]
    assert any([*map(typing.get_type_hints, filter(inspect.isclass, classes))])
    public = {value.__name__ for value in classes if inspect.isclass(value) and value.__name__[0] != "_"}
    assert public <= set(module.__all__)
    assert all(hasattr(module, exported) for exported in module.__all__)


def test_pydantic_takes_the_types_of_replies():
    reply = {"value": "blue", "version": 1, "err": None}
    assert pydantic.TypeAdapter(store.GetReply).validate_python(reply) == reply


def test_doc_comments_stay_text():
    for documented in (pythonic.CloseService, pythonic.AsyncCloseService.import_, pythonic.Exception_):
        assert documented.__doc__.splitlines()[0] == TEXT


def test_names_reach_the_server_as_they_are():
    def echo(request):
        assert (request.url.path, request.headers["connect-timeout-ms"][:1]) in [("/close.import", it) for it in "78"]
        return httpx.Response(200, content=request.content)

    client = pythonic.Client("http://a", http=httpx.Client(transport=httpx.MockTransport(echo)))
    reply = client.close_.import_(from_=1, self_=2, timeout=3, a_____=4, list=[], timeout_=8)
    assert reply == {"from": 1, "self": 2, "timeout": 3, 'a"""\\\n': 4, "list": []}
