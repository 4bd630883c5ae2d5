"""Callers with every kind of wrong certificate, made by another library and sent by curl and OpenSSL."""

import datetime
import json
import pathlib
import re
import socket
import ssl
import subprocess
import sys
import tempfile
import time

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

PATIENCE_S = 15
DAY = datetime.timedelta(days=1)
NOW = datetime.datetime.now(datetime.timezone.utc)

if len(sys.argv) == 2:
    # One run for each value of --client-auth. They mostly wait, so they run at the same time.
    runs = [subprocess.Popen([sys.executable, *sys.argv, mode]) for mode in ["required", "optional", "none"]]
    sys.exit(any([run.wait() for run in runs]))

program, mode = sys.argv[1:]
folder = pathlib.Path(tempfile.mkdtemp())


def traitwire(*arguments):
    return subprocess.run([program, *arguments], cwd=folder, check=True, capture_output=True, text=True).stdout.strip()


def certificate(name, issuer, uri, begin=NOW - DAY, end=NOW + DAY):
    """Writes a certificate for a caller and its key. Without an issuer, it signs itself."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    issuer_name, issuer_key = (issuer[0].subject, issuer[1]) if issuer else (subject, key)
    made = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer_name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(begin)
        .not_valid_after(end)
        .add_extension(x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri)]), critical=False)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False)
        .sign(issuer_key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (folder / f"{name}.pem").write_bytes(made.public_bytes(pem))
    (folder / f"{name}.key").write_bytes(private)


def authority(path):
    pem = (path / "ca.pem").read_bytes()
    key = serialization.load_pem_private_key((path / "ca.key").read_bytes(), None)
    return x509.load_pem_x509_certificate(pem), key


traitwire("cert", "ca")
traitwire("cert", "node", "1", "--host", "127.0.0.1")
traitwire("cert", "ca", "--dir", "others")
own, other = authority(folder / "traitwire-certs"), authority(folder / "others")
client = "spiffe://traitwire/client/ada"
certificate("valid", own, client)
certificate("revoked", own, client)
certificate("expired", own, client, begin=NOW - 3 * DAY, end=NOW - DAY)
certificate("not-yet-valid", own, client, begin=NOW + DAY, end=NOW + 3 * DAY)
certificate("other-authority", other, client)
certificate("self-signed", None, client)
certificate("other-cluster", own, "spiffe://elsewhere/node/1")
certificate("node-3", own, "spiffe://traitwire/node/3")
certificate("no-role", own, "https://example.com/ada")

certs = folder / "traitwire-certs"
files = ["--ca", certs / "ca.pem", "--cert", certs / "node-1.pem", "--key", certs / "node-1.key"]
token = traitwire("token", "add", "ada", "--write", "")
with socket.create_server(("127.0.0.1", 0)) as unused:
    monitoring = f"127.0.0.1:{unused.getsockname()[1]}"
options = ["--tokens", folder / "tokens.json", "--client-auth", mode, "--metrics-listen", monitoring]
log = open(folder / "log", "wb")
node = subprocess.Popen(
    [program, "serve", "--listen", "127.0.0.1:0", "--data", folder / "data", *files, *options],
    stdout=subprocess.PIPE, stderr=log, text=True,
)
try:
    url = re.search(r'"url":"([^"]+)"', node.stdout.readline()).group(1)
    port = int(url.rsplit(":", 1)[1])

    def curl(name, method="member.list", body="{}", has_token=mode == "none", at=url):
        """Returns the status of a call, and 0 without an answer."""
        own_files = ["--cert", folder / f"{name}.pem", "--key", folder / f"{name}.key"] if name else []
        bearer = ["--oauth2-bearer", token] if has_token else []
        sent = subprocess.run(
            ["curl", "--silent", "--output", folder / "reply", "--write-out", "%{http_code}", "--max-time", "10",
             "--cacert", certs / "ca.pem", *own_files, *bearer, *(["--data", body] if body else []), f"{at}/{method}"],
            capture_output=True, text=True,
        )
        return int(sent.stdout)

    def openssl(*arguments):
        command = ["openssl", "s_client", "-connect", f"127.0.0.1:{port}", "-cipher", "DEFAULT@SECLEVEL=0", *arguments]
        subprocess.run(command, input=b"", capture_output=True, timeout=PATIENCE_S)
        return 0

    def stalled():
        """Connects, and sends nothing until the server gives up."""
        with socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S) as connection:
            assert connection.recv(1) == b""
        return 0

    def resume(context, session):
        """Returns the status of a request in a resumed session, or 0 without an answer, and the next session."""
        plain = socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S)
        with context.wrap_socket(plain, server_hostname="127.0.0.1", session=session) as connection:
            assert connection.session_reused == (session is not None)
            try:
                connection.sendall(b"GET /livez HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n")
                return int(connection.recv(12)[9:] or 0), connection.session
            except OSError:
                return 0, None

    def refused(case, reason, call, expected=0):
        """Calls until the log has the reason: it reports at most one refusal each second."""
        end = time.monotonic() + PATIENCE_S
        before = len((folder / "log").read_text())
        while True:
            status = call()
            assert status == expected, f"{mode}: {case}: {status}"
            lines = (folder / "log").read_text()[before:]
            if re.search(reason, lines):
                break
            assert time.monotonic() < end, f"{case}: the log does not say {reason!r}: {lines}"
            time.sleep(0.2)
        print(f"{mode}: refused, and logged: {case}")

    assert curl("valid") == 200, (folder / "reply").read_text()
    for name, reason in [
        ("expired", "expired"),
        ("not-yet-valid", "not valid yet"),
        ("other-authority", "UnknownIssuer|BadSignature"),
        ("self-signed", "UnknownIssuer"),
    ]:
        # A valid token does not make up for the certificate.
        refused(name, reason, lambda: curl(name, has_token=True))
    refused("none", "no certificate|without a token", lambda: curl(None, has_token=False), 0 if mode == "required" else 401)
    assert curl("revoked") == 200
    traitwire("cert", "revoke", "revoked.pem")
    # The node reads the list within a second.
    until = time.monotonic() + PATIENCE_S
    while curl("revoked") != 0 and time.monotonic() < until:
        time.sleep(0.1)
    refused("revoked", "Revoked", lambda: curl("revoked"))
    refused("TLS 1.1", "peer is incompatible", lambda: openssl("-tls1_1"))
    # This certificate expires during the slow handshake.
    end = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=5)
    certificate("brief", own, client, end=end)
    context = ssl.create_default_context(cafile=certs / "ca.pem")
    context.load_cert_chain(folder / "brief.pem", folder / "brief.key")
    status, session = resume(context, resume(context, None)[1])
    assert status == 200
    refused("a slow handshake", "takes too long", stalled)
    time.sleep(max(0, end.timestamp() + 1 - time.time()))
    assert resume(context, session)[0] == 0, "a session outlasts its certificate"
    for name, uri in [("other-cluster", "spiffe://elsewhere"), ("no-role", "https://example.com")]:
        refused(name, f"{uri}.* is not a caller", lambda: curl(name, has_token=False), 401)
    forged = json.dumps({"sender": {"cluster": "traitwire", "protocol": 1, "from": 2, "to": 1}, "args": {"term": 1}})
    refused("another node id", "node/2", lambda: curl("node-3", "raft.timeout_now", forged, has_token=False), 403)
    # The address for monitoring has no TLS, so it serves nothing else, not even to a caller with a token.
    for path, body, expected in [
        ("metrics", None, 200), ("livez", None, 200), ("", None, 404), ("status", None, 404), ("_schema", None, 404),
        ("range?message=%7B%7D", None, 404), ("range", "{}", 404), ("", "[]", 404), ("raft.timeout_now", forged, 404),
    ]:
        assert curl(None, path, body, has_token=True, at=f"http://{monitoring}") == expected, path
    assert curl("valid", "member.remove") == 403
    assert curl("valid", "raft.identify") == 403
    # A client that expects another host does not trust the node.
    wrong_name = subprocess.run(
        ["curl", "--silent", "--cacert", certs / "ca.pem", f"https://localhost:{port}/livez"], capture_output=True
    )
    assert wrong_name.returncode == 60, wrong_name
    assert curl("valid") == 200
finally:
    node.kill()
    node.wait()

# An authority whose name cannot be copied issues nothing, since nobody would find the issuer.
(folder / "domains").mkdir()
subprocess.run(
    ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "ca.key"]
    + ["-out", "ca.pem", "-subj", "/DC=org/DC=example/CN=Example"],
    cwd=folder / "domains", check=True, capture_output=True,
)
issued = subprocess.run(
    [program, "cert", "node", "1", "--host", "127.0.0.1", "--dir", "domains"],
    cwd=folder, capture_output=True, text=True,
)
assert issued.returncode != 0 and "such as DC" in issued.stderr, issued
assert not (folder / "domains" / "node-1.pem").exists()
