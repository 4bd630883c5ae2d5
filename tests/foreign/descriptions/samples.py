"""Runs each sample of the API page, in its language, against a new node."""

import html
import json
import re
import select
import shutil
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from subprocess import PIPE
from typing import Any

from .tools import run

REPOSITORY = Path(__file__).resolve().parents[3]

# The server of a page that is not live.
EXAMPLE_URL = "http://127.0.0.1:7101"
PATIENCE_S = 120

# The methods whose examples cannot succeed on a new node, and the codes with which they fail.
REFUSED_BY_ALL = {
    "member.add": "failed_precondition",
    "member.promote": "not_found",
    "member.remove": "not_found",
    "member.replace": "not_found",
    "member.rejoin": "invalid_argument",
    "backup.read": "not_found",
}
REFUSED = {
    # The examples for rows name the store's map.
    "jobs": REFUSED_BY_ALL
    | {"jobs.finish": "not_found", "backup.state.get": "invalid_argument", "backup.state.rows": "invalid_argument"},
    "traitwire": REFUSED_BY_ALL | {"lease.renew": "not_found"},
}

# A call that gives all streams of a program an item.
CHANGES = {
    "jobs": ("jobs.add", {"task": "print"}),
    "traitwire": ("txn", {"then": [{"put": {"key": "config/colour", "value": "blue"}}]}),
}

MANIFEST = """
[package]
name = "samples"
edition = "2024"

[workspace]

[dependencies]
serde_json = "1"
tokio = {{ version = "1", features = ["macros", "rt"] }}
traitwire = {{ path = "{library}", default-features = false, features = ["client"] }}
"""


@dataclass
class Method:
    name: str
    is_stream: bool
    # By language.
    samples: dict[str, str]
    # The bodies of the errors that the page shows.
    errors: list[object]


def read_page(page: str) -> list[Method]:
    methods = []
    for article in re.findall(r'<article class="method".*?</article>', page, re.DOTALL):
        figures = re.findall(r"<figcaption>(.*?)</figcaption><pre><code>(.*?)</code>", article, re.DOTALL)
        bodies = re.findall(r'<details class="failure">.*?</summary>(.*?)</details>', article, re.DOTALL)
        if figures:
            name = re.findall(r'data-method="(.*?)"', article)[0]
            samples = {language: html.unescape(code) for language, code in figures}
            errors = [json.loads(html.unescape(re.sub("<.*?>", "", body))) for body in bodies]
            methods.append(Method(name, " data-stream" in article, samples, errors))
    return methods


def prepare_curl(methods: list[Method], work: Path) -> list[list[str]]:
    """Like the other `prepare` functions, this returns a command for each sample. That reads the node from `URL`."""
    scripts = [method.samples["curl"].replace(f"'{EXAMPLE_URL}", "\"$URL\"'") for method in methods]
    return [["bash", "-c", f"exec {script} --silent --fail-with-body"] for script in scripts]


def prepare_python(methods: list[Method], work: Path) -> list[list[str]]:
    scripts = [method.samples["Python"].replace(f'"{EXAMPLE_URL}"', 'os.environ["URL"]') for method in methods]
    return [[sys.executable, "-u", "-c", f"import os\n{script}"] for script in scripts]


def prepare_typescript(methods: list[Method], work: Path) -> list[list[str]]:
    (work / "client.ts").rename(work / "client.mts")
    files = [f"sample{number}.mts" for number in range(len(methods))]
    for file, method in zip(files, methods):
        (work / file).write_text(method.samples["TypeScript"].replace(f'"{EXAMPLE_URL}"', "process.env.URL!"))
    run(work, "tsc", "--strict", "--module", "nodenext", "--target", "es2022", "--types", "node", *files)
    return [["node", file.replace(".mts", ".mjs")] for file in files]


def prepare_rust(methods: list[Method], work: Path) -> list[list[str]]:
    """All samples are one program, whose argument chooses one."""
    arms = ""
    for method in methods:
        sample = method.samples["Rust"].replace(f'"{EXAMPLE_URL}"', 'std::env::var("URL")?')
        arms += f'"{method.name}" => {{\n{sample}\n}}\n'
    (work / "src").mkdir()
    (work / "src/main.rs").write_text(
        '#![deny(warnings)]\n#[tokio::main(flavor = "current_thread")]\n'
        "async fn main() -> Result<(), Box<dyn std::error::Error>> {\n"
        f"match std::env::args().nth(1).unwrap().as_str() {{\n{arms}_ => unreachable!(),\n}}\nOk(())\n}}\n"
    )
    (work / "Cargo.toml").write_text(MANIFEST.format(library=REPOSITORY / "lib"))
    shutil.copy(REPOSITORY / "Cargo.lock", work)
    messages = run(work, "cargo", "build", "--quiet", "--message-format", "json-render-diagnostics")
    built = re.findall(r'"executable":"(.*?)"', messages)[-1]
    return [[built, method.name] for method in methods]


LANGUAGES: dict[str, Callable[[list[Method], Path], list[list[str]]]] = {
    "curl": prepare_curl,
    "Python": prepare_python,
    "TypeScript": prepare_typescript,
    "Rust": prepare_rust,
}


@contextmanager
def node(program: str, data: Path) -> Iterator[str]:
    """Yields the URL of a new node, once that serves."""
    command = [program, "serve", "--listen", "127.0.0.1:0", "--data", str(data)]
    with data.with_suffix(".log").open("w") as log, subprocess.Popen(command, stdout=PIPE, stderr=log) as process:
        try:
            assert process.stdout is not None
            url = json.loads(process.stdout.readline())["url"]
            run(data.parent, "curl", "--fail", "--retry", str(PATIENCE_S), "--retry-delay", "1", f"{url}/readyz")
            yield url
        finally:
            process.kill()


def make_change(program: str, url: str) -> None:
    method, arguments = CHANGES[program]
    with urllib.request.urlopen(f"{url}/{method}", json.dumps(arguments).encode(), PATIENCE_S):
        pass


def run_sample(program: str, url: str, method: Method, command: list[str], work: Path) -> tuple[bool, str]:
    """Whether a sample has succeeded, and what it has printed. A stream succeeds with its first item."""
    with subprocess.Popen(["env", f"URL={url}", *command], cwd=work, stdout=PIPE, stderr=PIPE, text=True) as process:
        if method.is_stream and method.name not in REFUSED[program]:
            deadline = time.monotonic() + PATIENCE_S
            while not select.select([process.stdout], [], [], 0.2)[0] and time.monotonic() < deadline:
                make_change(program, url)
            process.kill()
            printed, errors = process.communicate()
            return printed != "" and errors == "" and '"code"' not in printed, printed + errors
        printed, errors = process.communicate(timeout=PATIENCE_S)
        return process.returncode == 0 and printed != "", printed + errors


def is_shown(body: str, method: Method) -> bool:
    """Whether the page has an error's variant with its code. The values within it, and so its message, may differ."""

    def kind(error: Any) -> tuple[str, list[str]]:
        own = error.get("details", [{}])[-1].get("error", {})
        return error["code"], [own] if isinstance(own, str) else list(own)

    return kind(json.loads(body)) in map(kind, method.errors)


def keep_on_this_machine(page: str, unused: socket.socket) -> str:
    """Some examples name a further node, which the node under test would call. They get a port that refuses."""
    unused.bind(("127.0.0.1", 0))
    host, port = unused.getsockname()
    return re.sub(r"\b10\.0\.0\.\d+:\d+", f"{host}:{port}", page)


def check(program: str, work: Path) -> None:
    """The page with all services has the samples of the public one too."""
    work.mkdir()
    with node(program, work / "documents") as url:
        for file in ["docs", "client.py", "client.ts"]:
            urllib.request.urlretrieve(f"{url}/_schema/{file}", work / file)
    with socket.socket() as unused:
        methods = read_page(keep_on_this_machine((work / "docs").read_text(), unused))
        assert len(methods) > 20
        run_in_all_languages(program, methods, work)


def run_in_all_languages(program: str, methods: list[Method], work: Path) -> None:
    hosts = {host for method in methods for host in re.findall(r"https?://([\w.-]+)", method.samples["curl"])}
    assert hosts == {"127.0.0.1"}, hosts
    failures = []
    for language, prepare in LANGUAGES.items():
        commands = prepare(methods, work)
        with node(program, work / language) as url:
            for method, command in zip(methods, commands):
                has_succeeded, printed = run_sample(program, url, method, command, work)
                code = REFUSED[program].get(method.name)
                # Rust prints `NotFound` for `not_found`.
                names_code = code is not None and code.replace("_", "") in printed.lower().replace("_", "")
                if not (has_succeeded if code is None else names_code and not has_succeeded):
                    failures.append(f"{method.name} in {language}: {printed[-1000:]}")
                if language == "curl" and '{"error":' in printed and not is_shown(printed, method):
                    failures.append(f"the page lacks this error of {method.name}: {printed}")
    assert not failures, "\n".join(failures)
    print(f"{program}: {len(methods)} samples have run in each of {', '.join(LANGUAGES)}", flush=True)
