"""Both clients while certificates change, with mistakes of the set-up, and in reports of errors."""

import asyncio
import logging
import os
import shutil
import socket
import ssl
import subprocess
import threading
import traceback
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from nodes import new_node

import store

TRAITWIRE = os.environ["PATH_OF_STORE"]
TOKEN = "sesame"
# A call that retried until its timeout would hold up the tests for good.
NEVER_SECONDS = 3_600


def traitwire(line):
    subprocess.run([TRAITWIRE, *line.split()], check=True, capture_output=True)


def append(source, target):
    Path(target).write_text(Path(target).read_text() + Path(source).read_text())


@pytest.fixture(autouse=True)
def certificates(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for ca in ["old", "new"]:
        traitwire(f"cert ca --dir {ca}")
        traitwire(f"cert node 1 --host 127.0.0.1 --dir {ca}")
        traitwire(f"cert client ada --dir {ca}")


@pytest.fixture(params=["blocking", "async"])
def connect(request):
    """Makes a client, and returns a function that puts a key with it."""
    loop = asyncio.new_event_loop()
    request.addfinalizer(loop.close)

    def connect(url, **options):
        kind = store.Client if request.param == "blocking" else store.AsyncClient
        client = kind(url, **{"timeout": NEVER_SECONDS} | options)

        def put(**call_options):
            reply = client.kv.put(key="a", value="", version=0, **call_options)
            return loop.run_until_complete(reply) if asyncio.iscoroutine(reply) else reply

        return put

    return connect


def report(error):
    """All that an error tracker sends: each exception of the chain, and the variables of its frames."""
    parts = []
    while error is not None:
        parts += [repr(error), repr(vars(error))]
        frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
        parts += [repr(frame.f_locals) for frame in frames if frame.f_code.co_filename != __file__]
        error = error.__cause__ or error.__context__
    return "\n".join(parts)


def assert_not_executed(put, cause):
    with pytest.raises(store.RpcError, match=cause) as raised:
        put()
    assert raised.value.executed == "no"
    assert TOKEN not in report(raised.value)
    return raised.value


@pytest.fixture
def recorder(certificates):
    """A server with the new CA's certificate for a node, which records the tokens that it gets."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            self.server.tokens.append(self.headers["authorization"])
            self.rfile.read(int(self.headers["content-length"]))
            self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("new/node-1.pem", "new/node-1.key")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.tokens = []
        server.url = f"https://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def test_a_running_client_follows_a_new_ca_and_keeps_its_token_from_a_revoked_node(connect, recorder, caplog):
    # Only one of the two CAs has a revocation list.
    traitwire("cert revoke old/ada.pem --dir old")
    put = connect(recorder.url, ca="old/ca.pem", token=TOKEN)
    assert_not_executed(put, "check the option `ca`")
    append("new/ca.pem", "old/ca.pem")
    assert put() == {}

    Path("old/ca.pem").write_text("-----BEGIN CERT")
    assert [put(), put()] == [{}, {}]
    assert caplog.text.count("the old certificates stay in use") == 1

    traitwire("cert revoke new/node-1.pem --dir new")
    shutil.copy("new/ca.pem", "old/ca.pem")
    assert_not_executed(put, "the certificate of this node is revoked")
    assert_not_executed(connect(recorder.url, ca="new/ca.pem", token=TOKEN), "revoked")
    assert recorder.tokens == [f"Bearer {TOKEN}"] * 3


def test_a_call_does_not_ask_for_the_passphrase_of_a_new_key(connect, recorder, caplog):
    put = connect(recorder.url, ca="new/ca.pem", cert="new/ada.pem", key="new/ada.key")
    encrypt = ["openssl", "pkey", "-in", "new/ada.key", "-aes128", "-passout", "pass:open", "-out", "locked.key"]
    subprocess.run(encrypt, check=True)
    shutil.copy("locked.key", "new/ada.key")
    assert put() == {}
    assert "the old certificates stay in use: `key` is encrypted" in caplog.text


def test_a_refused_client_learns_why_and_gets_in_with_its_next_certificate(connect, tmp_path):
    traitwire("cert client bob --dir old")
    traitwire("cert revoke old/bob.pem --dir old")
    files = ["--ca=old/ca.pem", "--cert=old/node-1.pem", "--key=old/node-1.key"]
    with new_node(TRAITWIRE, tmp_path / "data", *files) as url:
        assert_not_executed(connect(url.replace("https", "http")), "use an https:// URL")
        assert_not_executed(connect(url, ca="old/ca.pem", token=TOKEN), "CERTIFICATE_REQUIRED")
        assert_not_executed(connect(url, ca="old/ca.pem", cert="new/ada.pem", key="new/ada.key"), "`cert` and `key`")
        put = connect(url, ca="old/ca.pem", cert="old/bob.pem", key="old/bob.key")
        assert_not_executed(put, "CERTIFICATE_REVOKED")
        traitwire("cert client bob --dir old")
        assert put()["version"] == 1
    assert_not_executed(connect(os.environ["URL_OF_STORE"].replace("http", "https")), "this port has no TLS")


def test_a_wrong_proxy_is_named(connect, monkeypatch, caplog):
    caplog.set_level(logging.INFO, "store")
    monkeypatch.delenv("no_proxy")
    monkeypatch.delenv("NO_PROXY", raising=False)
    put = connect(os.environ["URL_OF_STORE"], token=TOKEN, timeout=3)
    with socket.socket() as dead:
        dead.bind(("127.0.0.1", 0))
        monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{dead.getsockname()[1]}")
        error = assert_not_executed(put, "Connection refused.*HTTP_PROXY")
        assert error.__cause__ is not None and "put is tried again after" in caplog.text
        for name, value in [("no_proxy", "fd00::/8"), ("all_proxy", "socks5://127.0.0.1:1"), ("http_proxy", "ftp://a")]:
            with monkeypatch.context() as environment:
                environment.setenv(name, value)
                assert_not_executed(put, "check HTTP_PROXY")


def test_wrong_options_are_named(connect):
    assert_not_executed(connect(os.environ["URL_OF_STORE"], token=""), "the `token` is empty")
    with pytest.raises(TypeError, match="paths of files"):
        connect("https://127.0.0.1:1", ca=False)
    with pytest.raises(ssl.SSLError, match="`ca` must be certificates in PEM: old/ca.key"):
        connect("https://127.0.0.1:1", ca="old/ca.key")


def test_no_report_has_the_token(connect):
    url = os.environ["URL_OF_STORE"]
    assert_not_executed(connect(url, token=f"{TOKEN}\0"), "invalid character")
    assert_not_executed(connect(url, token=lambda: f"{TOKEN}\0"), "invalid character")
    assert_not_executed(connect(url, headers={"authorization": f"{TOKEN}\0"}), "invalid character")
    assert_not_executed(lambda: connect(url)(headers={"authorization": f"{TOKEN}\0"}), "invalid character")
    for kind, fail in [
        (ValueError, lambda: connect("no URL", token=TOKEN, headers={"x-key": TOKEN})),
        (TypeError, connect(url, token=TOKEN.encode())),
        (AttributeError, connect(url, headers=[("x-key", TOKEN)])),
    ]:
        with pytest.raises(kind) as raised:
            fail()
        assert TOKEN not in report(raised.value)
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(store.RpcError) as raised:
        connect(f"http://127.0.0.1:{silent.getsockname()[1]}", token=TOKEN, timeout=0.3)()
    assert TOKEN not in report(raised.value)
