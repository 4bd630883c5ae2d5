"""Measures the CPU time of development builds of a large service, with Traitwire and with jsonrpsee.

Usage: python3 benches/build_time.py DIRECTORY [ROUNDS]. It writes a workspace to DIRECTORY, and builds the
dependencies there first. Each case has three crates: a trait with its types, its server, and a caller of one method.
"""

import resource
import shutil
import statistics
import subprocess
import sys
from dataclasses import dataclass, replace
from pathlib import Path

METHODS = 100
ROUNDS = 5
REPOSITORY = Path(__file__).resolve().parent.parent
PARTS = ["api", "server", "caller"]

DERIVE = "#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]"
SHARED_TYPES = f"""
{DERIVE}
pub enum Order {{ #[default] Newest, Oldest, Name }}

{DERIVE}
pub struct Item {{ pub id: u64, pub label: String }}
"""
TYPES = """
{derive}
pub struct Request{n} {{
    pub id_{n}: u64, pub name: String, pub tags: Vec<String>, pub limit: Option<u32>, pub order: Order, {new_field}
}}

{derive}
pub struct Reply{n} {{
    pub id_{n}: u64, pub title: String, pub score: f64, pub items: Vec<Item>, pub next: Option<String>,
}}
"""


@dataclass(frozen=True)
class Case:
    """A library, and what a user writes for it. The texts have places for `methods`, or for a method's number `n`."""

    name: str
    dependency: str
    api: str
    declaration: str
    server: str
    caller: str


IMPLEMENTATION = """
async fn method_{n}(&self, request: Request{n}) -> RpcResult<Reply{n}> {{
    Ok(Reply{n} {{ title: request.name, ..Default::default() }})
}}
"""
MAIN = '#[tokio::main(flavor = "current_thread")] async fn main()'

TRAITWIRE = Case(
    name="own",
    dependency=f'traitwire = {{ path = "{REPOSITORY / "lib"}" }}',
    api="pub use traitwire::RpcResult; #[traitwire::service] pub trait Large: Send + Sync {{ {methods} }}",
    declaration="async fn method_{n}(&self, request: Request{n}) -> RpcResult<Reply{n}>;",
    server="#[traitwire::async_trait] impl Large for Service {{ {methods} }}"
    + MAIN
    + """ {{
        let listener = tokio::net::TcpListener::bind("127.0.0.1:7101").await.unwrap();
        traitwire::serve(listener, LargeServer::new(Service), std::future::pending()).await.unwrap();
    }}""",
    caller='let client = LargeStub::connect("http://127.0.0.1:7101");',
)
JSONRPSEE = Case(
    name="peer",
    dependency='jsonrpsee = { version = "0.26", features = ["http-client", "macros", "server"] }',
    api="pub use jsonrpsee::core::RpcResult;"
    "#[jsonrpsee::proc_macros::rpc(server, client)] pub trait Large {{ {methods} }}",
    declaration='#[method(name = "method_{n}")] '
    "async fn method_{n}(&self, request: Request{n}) -> RpcResult<Reply{n}>;",
    server="#[jsonrpsee::core::async_trait] impl LargeServer for Service {{ {methods} }}"
    + MAIN
    + """ {{
        let server = jsonrpsee::server::Server::builder().build("127.0.0.1:7101").await.unwrap();
        server.start(Service.into_rpc()).stopped().await;
    }}""",
    caller='let client = jsonrpsee::http_client::HttpClient::builder().build("http://127.0.0.1:7101").unwrap();',
)
# With `validate`, as with `grpc` and `replicated`, the descriptors can decode each message.
VALIDATING = replace(TRAITWIRE, name="validating", api=TRAITWIRE.api.replace("service]", "service(validate)]"))
CASES = {"jsonrpsee": JSONRPSEE, "Traitwire": TRAITWIRE, "Traitwire with `validate`": VALIDATING}


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def for_each_method(text: str) -> str:
    return "\n".join(text.format(n=n) for n in range(METHODS))


def write_api(directory: Path, case: Case, new_field: str) -> None:
    types = [TYPES.format(derive=DERIVE, n=n, new_field=new_field if n == 0 else "") for n in range(METHODS)]
    api = case.api.format(methods=for_each_method(case.declaration))
    write(directory / f"{case.name}-api/src/lib.rs", SHARED_TYPES + "".join(types) + api)


def write_crates(directory: Path, case: Case) -> None:
    for part in PARTS:
        own = f'api = {{ package = "{case.name}-api", path = "../{case.name}-api" }}' if part != "api" else ""
        manifest = f"""
            [package]
            name = "{case.name}-{part}"
            edition = "2024"

            [dependencies]
            {own}
            {case.dependency}
            schemars = "1"
            serde = {{ version = "1", features = ["derive"] }}
            tokio = {{ version = "1", features = ["macros", "net", "rt"] }}
        """
        write(directory / f"{case.name}-{part}/Cargo.toml", manifest)
    server = case.server.format(methods=for_each_method(IMPLEMENTATION))
    write(directory / f"{case.name}-server/src/main.rs", f"use api::*; struct Service; {server}")
    call = 'println!("{:?}", client.method_0(Request0::default()).await);'
    write(directory / f"{case.name}-caller/src/main.rs", f"use api::*; {MAIN} {{ {case.caller} {call} }}")
    write_api(directory, case, "")


def cargo(directory: Path, command: str, case: Case) -> float:
    """Runs a command of Cargo for the three crates of a case, and returns its CPU time in seconds."""
    packages = [f"--package={case.name}-{part}" for part in PARTS]
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(["cargo", command, "--quiet", *packages], cwd=directory, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def measure(directory: Path, case: Case) -> tuple[float, float]:
    """The time of a first build of the three crates, and of the next one after a type has got a field."""
    write_api(directory, case, "")
    cargo(directory, "clean", case)
    first = cargo(directory, "build", case)
    write_api(directory, case, "pub is_new: bool,")
    return first, cargo(directory, "build", case)


def summary(values: list[float], digits: int) -> str:
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f}–{max(values):.{digits}f})"


def main() -> None:
    if not 2 <= len(sys.argv) <= 3:
        sys.exit(__doc__)
    directory = Path(sys.argv[1])
    rounds = int(sys.argv[2]) if len(sys.argv) == 3 else ROUNDS
    members = [f"{case.name}-{part}" for case in CASES.values() for part in PARTS]
    write(directory / "Cargo.toml", f'[workspace]\nresolver = "3"\nmembers = {members}\n')
    if not (directory / "Cargo.lock").exists():
        shutil.copy(REPOSITORY / "Cargo.lock", directory)
    shutil.copy(REPOSITORY / "rust-toolchain.toml", directory)
    for case in CASES.values():
        write_crates(directory, case)
    for case in CASES.values():
        cargo(directory, "build", case)

    results = [{case: measure(directory, case) for case in CASES.values()} for _ in range(rounds)]
    print("|  | first build, s | of jsonrpsee's | after a new field, s | of jsonrpsee's |")
    print("| --- | ---: | ---: | ---: | ---: |")
    for title, case in CASES.items():
        cells = [title]
        for build in range(2):
            cells.append(summary([times[case][build] for times in results], 1))
            cells.append(summary([times[case][build] / times[JSONRPSEE][build] for times in results], 2))
        print(f"| {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
