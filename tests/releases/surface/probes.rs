//! The routes of a running node, and the shapes of what the steps in `probes.txt` return.

use std::collections::{BTreeMap, BTreeSet};

use reqwest::RequestBuilder;
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;
use traitwire::RpcClient;
use traitwire_kv::services::rsm::{Rsm, RsmStub};

use super::{Surface, proto};
use crate::common::http_client;
use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::process::{Process, free_ports, traitwire};
use crate::common::wait::{soon, until};
use crate::{output, program};

/// Programs compare the values of these fields with constants.
const CONSTANTS: [&str; 6] = ["code", "err", "event", "executed", "jsonrpc", "status"];

struct Prober {
    folder: TempDir,
    http: reqwest::Client,
    /// The latest value of each field at the top of a reply, by its name with `$`.
    fields: BTreeMap<String, String>,
    started: Vec<Process>,
}

struct Reply {
    status: u16,
    media_type: String,
    body: String,
}

pub(super) async fn take(wanted: &Surface) -> Surface {
    let mut machines = Machines::with_program(1, Program::Store(traitwire())).await;
    machines.start(1, &[]).await;
    machines.settled().await;
    // The status has more fields once the node has measured its disk. Earlier releases lack the method.
    let rsm = RsmStub::new(RpcClient::new(machines.url(1), 0));
    let is_measured = async || rsm.space().await.map_or(Some(()), |space| space.disk_free_bytes.map(drop));
    until(PATIENCE, "the free space of the disk", is_measured).await;
    let data = machines.data(1).to_str().unwrap().to_owned();
    let fields = [("$NODE", machines.url(1)), ("$DATA", data), ("$PORT", free_ports(1).to_string())];
    let fields = fields.map(|(name, value)| (name.to_owned(), value)).into();
    let folder = tempfile::tempdir().unwrap();
    let mut prober = Prober { folder, http: http_client(), fields, started: Vec::new() };

    let mut surface = Surface::default();
    let steps = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/surface/probes.txt"));
    for step in steps.unwrap().lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if step == "routes" {
            prober.routes(wanted).await.into_iter().for_each(|route| surface.add(step, route));
        } else if step == "comparison" {
            // Before there were versions, a node that is alone did not compare its state.
            if prober.fields.contains_key("$versions") {
                machines.status_when(1, "compared", |status| status.state_check.is_some()).await;
            }
        } else {
            prober.step(step).await.into_iter().for_each(|fact| surface.add(step, fact));
        }
    }
    surface
}

impl Prober {
    /// Runs a step. It has no facts if the program lacks the command, the flag, the route, or a field that it uses.
    async fn step(&mut self, step: &str) -> Vec<String> {
        // In reverse order, a name is replaced before those that begin it.
        let filled = self.fields.iter().rev().fold(step.to_owned(), |step, (name, value)| step.replace(name, value));
        match filled.split(' ').collect::<Vec<_>>()[..] {
            _ if filled.contains('$') => Vec::new(),
            ["run", ref arguments @ ..] => self.run(arguments).await,
            ["start", ref arguments @ ..] => self.start(arguments).await,
            ["declarations", directory] => self.declarations(directory).await,
            ["archive", name] => self.archive(name).await,
            ["file", name, text] => {
                std::fs::write(self.folder.path().join(name), text).unwrap();
                Vec::new()
            }
            [method @ ("GET" | "POST"), path, ref body @ ..] => {
                let Some(Reply { status, media_type, body }) = send(self.request(method, path, body.concat())).await
                else {
                    return Vec::new();
                };
                if is_unknown(status, &body) && !path.contains("unknown") {
                    return Vec::new();
                }
                let contents = if path.ends_with("/metrics") { metrics(&body) } else { self.shapes("body", &body) };
                [vec![format!("status {status}"), format!("type {media_type}")], contents].concat()
            }
            _ => panic!("`{step}` is not a valid step"),
        }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = program();
        command.args(arguments).current_dir(self.folder.path()).env("TRAITWIRE_ENDPOINTS", &self.fields["$NODE"]);
        command
    }

    async fn run(&mut self, arguments: &[&str]) -> Vec<String> {
        let output = output(&mut self.command(arguments)).await;
        let out = String::from_utf8(output.stdout).unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        if ["unrecognized subcommand", "unexpected argument"].iter().any(|text| error.contains(text)) {
            return Vec::new();
        }
        let exit = format!("exit {}", output.status.code().unwrap());
        [vec![exit], self.shapes("stdout", &out), self.shapes("stderr", &error)].concat()
    }

    async fn start(&mut self, arguments: &[&str]) -> Vec<String> {
        self.fields.remove("$url");
        let mut process = Process::start(&mut self.command(arguments)).unwrap();
        let line = process.next_line().await.unwrap_or_default();
        self.started.push(process);
        self.shapes("stdout", &line)
    }

    async fn archive(&mut self, name: &str) -> Vec<String> {
        let directory = self.folder.path().join(name);
        std::fs::create_dir(&directory).unwrap();
        let help = output(&mut self.command(&["backup", "--help"])).await;
        if !String::from_utf8_lossy(&help.stdout).contains("--follow") {
            return Vec::new();
        }
        let mut archiver = Process::start(&mut self.command(&["backup", "--follow", "--out", name])).unwrap();
        let find_backup = async || {
            let mut paths = std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
            paths.find(|path| path.extension().is_some_and(|extension| extension == "backup"))
        };
        until(PATIENCE, "the first backup of the archive", find_backup).await;
        // The first check after a backup is not compared, so `replay` needs a second one.
        for key in ["archived-1", "archived-2"] {
            self.run(&["kv", "put", key, "1"]).await;
            let rsm = RsmStub::new(RpcClient::new(self.fields["$NODE"].clone(), 0));
            let put = until(PATIENCE, "the status", async || rsm.status().await.ok()).await.applied_index;
            let is_checked = async || rsm.status().await.ok()?.state_check.filter(|check| check.index >= put);
            until(PATIENCE, "a check of the call", is_checked).await;
        }
        archiver.signal("TERM").await;
        vec![format!("exit {}", archiver.exited().await.code().unwrap())]
    }

    fn request(&self, method: &str, path: &str, body: String) -> RequestBuilder {
        let url = if path.starts_with('/') { format!("{}{path}", self.fields["$NODE"]) } else { path.to_owned() };
        let request = self.http.request(method.parse().unwrap(), url);
        if method == "POST" { request.header("content-type", "application/json").body(body) } else { request }
    }

    /// The routes that answer, among those that the node lists and those that are wanted.
    async fn routes(&self, wanted: &Surface) -> Vec<String> {
        let mut routes: BTreeSet<_> = wanted.facts("routes").map(str::to_owned).collect();
        routes.extend(self.listed_routes().await);
        routes.insert("POST /unknown".to_owned());
        let mut found = Vec::new();
        for route in routes {
            let (method, path) = route.split_once(' ').unwrap();
            // No method runs with these arguments.
            let reply = send(self.request(method, path, "{".to_owned())).await.unwrap();
            if !is_unknown(reply.status, &reply.body) {
                assert_ne!(path, "/unknown", "every route seems to exist: {}", reply.body);
                found.push(route);
            }
        }
        found
    }

    async fn listed_routes(&self) -> Vec<String> {
        let index: Value = serde_json::from_str(&self.page("/_schema").await).unwrap();
        let list = |value: &Value| value.as_array().unwrap().clone();
        let mut routes = Vec::new();
        for method in list(&index["services"]).iter().flat_map(|service| list(&service["methods"])) {
            let names = list(&method["aliases"]).into_iter().chain([method["name"].clone()]);
            routes.extend(names.map(|name| format!("POST /{}", name.as_str().unwrap())));
        }
        routes.extend(list(&index["types"]).iter().map(|it| format!("GET /{}", it["href"].as_str().unwrap())));
        for directory in ["/_schema/proto", "/_schema/grpc"] {
            routes.extend(self.page(directory).await.lines().map(|file| format!("GET {directory}/{file}")));
            let declarations = self.declarations(directory).await;
            routes.extend(declarations.iter().filter_map(|it| proto::path(it)).map(|path| format!("POST {path}")));
        }
        routes
    }

    /// The declarations in the `.proto` files that a page lists.
    async fn declarations(&self, directory: &str) -> Vec<String> {
        let mut declarations = Vec::new();
        for file in self.page(directory).await.lines().filter(|file| file.ends_with(".proto")) {
            declarations.extend(proto::declarations(&self.page(&format!("{directory}/{file}")).await));
        }
        declarations
    }

    /// Empty if the node lacks the page.
    async fn page(&self, path: &str) -> String {
        let reply = send(self.request("GET", path, String::new())).await.unwrap();
        if reply.status == 200 { reply.body } else { String::new() }
    }

    /// The paths and types in the JSON values at the beginning of a text.
    fn shapes(&mut self, name: &str, text: &str) -> Vec<String> {
        let mut facts = Vec::new();
        for value in serde_json::Deserializer::from_str(text).into_iter::<Value>().map_while(Result::ok) {
            for (name, field) in value.as_object().into_iter().flatten() {
                self.fields.insert(format!("${name}"), field.as_str().map_or_else(|| field.to_string(), Into::into));
            }
            // These documents describe the contract, which `schema check` compares.
            if ["openapi", "openrpc"].iter().all(|field| value.get(field).is_none()) && !value["types"].is_object() {
                add_shape(name, &value, &mut facts);
            }
        }
        facts
    }
}

/// `None` if nothing listens.
async fn send(request: RequestBuilder) -> Option<Reply> {
    let response = request.send().await.ok()?;
    let content_type = response.headers().get("content-type").map_or("none", |value| value.to_str().unwrap());
    let media_type = content_type.split(';').next().unwrap().to_owned();
    Some(Reply { status: response.status().as_u16(), media_type, body: soon(response.text()).await.unwrap() })
}

fn is_unknown(status: u16, body: &str) -> bool {
    status == 501 || status == 404 && (body.contains("nothing at") || body.contains("unimplemented"))
}

fn add_shape(path: &str, value: &Value, facts: &mut Vec<String>) {
    let is_constant = path.rsplit_once('.').is_some_and(|(_, name)| CONSTANTS.contains(&name));
    match value {
        Value::Object(fields) if fields.is_empty() => facts.push(format!("{path}: object")),
        Value::Object(fields) => fields.iter().for_each(|(name, it)| add_shape(&format!("{path}.{name}"), it, facts)),
        Value::Array(items) => {
            facts.push(format!("{path}: array"));
            items.iter().for_each(|item| add_shape(&format!("{path}[]"), item, facts));
        }
        _ if is_constant => facts.push(format!("{path}: {value}")),
        Value::Null => facts.push(format!("{path}: null")),
        Value::Bool(_) => facts.push(format!("{path}: boolean")),
        Value::Number(number) => facts.push(format!("{path}: {}", if number.is_f64() { "float" } else { "integer" })),
        Value::String(_) => facts.push(format!("{path}: string")),
    }
}

/// The type of each metric, and the labels of each of its series.
fn metrics(text: &str) -> Vec<String> {
    let mut facts = Vec::new();
    for line in text.lines() {
        if let Some(declaration) = line.strip_prefix("# TYPE ") {
            facts.push(format!("metric {declaration}"));
        } else if !line.starts_with('#')
            && let Some((name, labels)) = line.split_once('{')
        {
            let labels = labels.split("\",").filter_map(|label| label.split_once('='));
            facts.extend(labels.map(|(label, _)| format!("metric {name} label {label}")));
        }
    }
    facts
}
