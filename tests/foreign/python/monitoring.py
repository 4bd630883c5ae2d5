"""Programs written by others read the metrics and the traces of a node."""

import http.server
import json
import queue
import subprocess
import sys
import tempfile
import threading
import urllib.request

from google.protobuf import json_format
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from prometheus_client.openmetrics.parser import text_string_to_metric_families

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
PARENT = "00f067aa0ba902b7"
PATIENCE_S = 20

bodies = queue.Queue()


class Collector(http.server.BaseHTTPRequestHandler):
    """Takes spans as a collector of OpenTelemetry does."""

    def do_POST(self):
        bodies.put((self.path, self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(b"{}")

    def log_message(self, *_):
        pass


def call(request, **headers):
    return urllib.request.urlopen(urllib.request.Request(request, headers=headers), timeout=PATIENCE_S)


collector = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Collector)
threading.Thread(target=collector.serve_forever, daemon=True).start()
node = subprocess.Popen(
    [sys.argv[1], "serve", "--listen", "127.0.0.1:0", "--data", tempfile.mkdtemp()],
    env={"OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{collector.server_port}"},
    stdout=subprocess.PIPE, text=True,
)
try:
    url = json.loads(node.stdout.readline())["url"]
    put = urllib.request.Request(f"{url}/put", data=b'{"key":"k","value":"v","version":0}')
    put.add_header("traceparent", f"00-{TRACE}-{PARENT}-01")
    assert json.load(urllib.request.urlopen(put, timeout=PATIENCE_S))["version"] == 1

    reply = call(f"{url}/metrics", Accept="application/openmetrics-text; version=1.0.0")
    assert reply.headers["Content-Type"].startswith("application/openmetrics-text")
    families = {family.name: family for family in text_string_to_metric_families(reply.read().decode())}
    puts = [
        sample.value for sample in families["traitwire_rpc_handled"].samples
        if sample.labels == {"service": "Kv", "method": "put", "code": "ok"}
    ]
    assert puts == [1], puts
    assert families["traitwire_server_has_leader"].samples[0].value == 1

    # The node sends its last spans before it ends.
    node.terminate()
    assert node.wait(timeout=PATIENCE_S) == 0
    spans = []
    while not bodies.empty():
        path, body = bodies.get()
        assert path == "/v1/traces", path
        # Every field must be one of the protocol. Only ids differ from the usual JSON of protobuf: they are hexadecimal.
        json_format.Parse(body, ExportTraceServiceRequest())
        for resource in json.loads(body)["resourceSpans"]:
            spans += [span for scope in resource["scopeSpans"] for span in scope["spans"]]
    own = [span for span in spans if span["traceId"] == TRACE]
    assert [(span["name"], span["parentSpanId"]) for span in own] == [("put", PARENT)], spans
finally:
    node.kill()


def services_of_spans(**variables):
    """Makes a call of a node with these variables. Returns the services that have sent spans, and the log."""
    env = {"OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{collector.server_port}", **variables}
    command = [sys.argv[1], "serve", "--listen", "127.0.0.1:0", "--memory"]
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as traced:
        try:
            address = json.loads(traced.stdout.readline())["url"]
            urllib.request.urlopen(f"{address}/get", data=b'{"key":"k"}', timeout=PATIENCE_S).close()
        finally:
            traced.terminate()
        log = traced.communicate(timeout=PATIENCE_S)[1]
    sent = [json.loads(bodies.get()[1]) for _ in range(bodies.qsize())]
    attributes = [it for body in sent for spans in body["resourceSpans"] for it in spans["resource"]["attributes"]]
    return {it["value"]["stringValue"] for it in attributes if it["key"] == "service.name"}, log


assert services_of_spans(OTEL_SERVICE_NAME="shop")[0] == {"shop"}
assert services_of_spans(OTEL_SDK_DISABLED="TRUE")[0] == set()
assert services_of_spans(OTEL_TRACES_EXPORTER="none")[0] == set()
services, log = services_of_spans(OTEL_EXPORTER_OTLP_PROTOCOL="grpc")
assert services == {"traitwire"} and "OTEL_EXPORTER_OTLP_PROTOCOL is ignored" in log, (services, log)
