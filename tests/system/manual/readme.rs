//! The commands of the README work as printed, in their order, and the generated code and the schema that it shows are
//! real. Its replicated service is tested as documentation of the crate.
use serde_json::Value;

use super::expansion::{assert_is_generated, blocks};
use super::guide::{assert_contains, read};
use crate::common::exit;
use crate::common::process::{Process, example, free_ports, new_command};
use crate::common::script::{local_script, run_script};
use crate::common::wait::soon;

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_readme_work_in_order() {
    let readme = read("README.md");
    let port = free_ports(3);
    // The reader starts the cluster in one terminal, and calls it from another once it is ready.
    let cluster = "\"$COUNTER\" cluster --port 7101 &\n\
        curl --retry 9 --retry-connrefused --retry-all-errors http://127.0.0.1:7102/readyz";
    let call = readme.lines().find(|line| line.starts_with("curl ")).unwrap();
    let commands = readme
        .replace("cargo run -- demo", "traitwire demo")
        .replace("cargo run -- schema", "traitwire schema")
        .replace("cargo run --example counter -- cluster", cluster)
        .replace("cargo run --example counter -- state", "\"$COUNTER\" state")
        .replace(call, &format!("echo \"replies: $({call}) $({call}).\""));
    let commands = local_script(&commands, port);
    let script = format!("COUNTER='{}'\n{commands}\nkill $! && wait $!", example("counter").display());
    let folder = tempfile::tempdir().unwrap();
    let (out, err) = run_script(&script, folder.path(), port).await;
    assert!(out.contains("replies: 2 2."), "{out}\n---\n{err}");
    same_demo(&readme, &out);
    assert_contains(&out, &["raft.append_entries", "AppendEntriesArgs", r#"{"key":"visits","value":2}"#]);
    std::net::TcpListener::bind(("127.0.0.1", port)).expect("nothing is left running");
}

/// `demo` prints the lines that the README quotes, in their order, except for numbers.
fn same_demo(readme: &str, out: &str) {
    let (_, quoted) = readme.split_once("```text\n").unwrap();
    let (quoted, _) = quoted.split_once("\n```").unwrap();
    let mut printed = out.lines().map(without_numbers);
    for line in quoted.lines() {
        assert!(printed.any(|found| found == without_numbers(line)), "`demo` does not print `{line}`: {out}");
    }
}

/// A line without its numbers and the units of times.
fn without_numbers(line: &str) -> String {
    let (start, _) = line.split_once("put took").unwrap_or((line, ""));
    start.chars().filter(|character| !character.is_ascii_digit()).collect()
}

#[test]
fn the_server_and_the_stub_are_shown_as_they_are_generated() {
    let readme = read("README.md");
    let source = read("examples/greeter.rs");
    let [service, server, stub] = blocks(&readme, "rust,ignore")[..] else { panic!("the README has other blocks") };
    assert_contains(&source, &[service]);
    assert_is_generated(server, &source);
    assert_is_generated(stub, &source);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_schema_is_shown_as_the_greeter_serves_it() {
    let mut greeter = Process::start(&mut new_command(example("greeter"))).unwrap();
    let curl = printed_curl(&mut greeter).await;
    let url = curl.split([' ', '\'']).find_map(|word| word.strip_suffix("/greeter.greet")).unwrap();
    let http = crate::common::plain_http().build().unwrap();
    let response = soon(http.get(format!("{url}/_schema/types/Person.json")).send()).await.unwrap();
    let served: Value = soon(response.json()).await.unwrap();
    let shown: Value = serde_json::from_str(blocks(&read("README.md"), "json")[0]).unwrap();
    assert_eq!(shown, served);
}

/// An example that shows a URL serves it: the `curl` command that it prints works.
#[tokio::test(flavor = "multi_thread")]
async fn the_command_that_the_greeter_prints_reaches_it() {
    let mut greeter = Process::start(&mut new_command(example("greeter"))).unwrap();
    let curl = printed_curl(&mut greeter).await;
    let command = curl.replacen("curl", "curl --fail --silent --show-error --max-time 20", 1);
    let output = soon(new_command("sh").args(["-c", &command]).output()).await.unwrap();
    let reply = String::from_utf8(output.stdout).unwrap();
    assert!(reply.contains("Hello, "), "{curl}: {reply}{}", String::from_utf8_lossy(&output.stderr));
    greeter.signal("INT").await;
    assert_eq!(greeter.exited().await.code(), Some(exit::SUCCESS));
}

/// The `curl` command that the example `greeter` prints.
async fn printed_curl(greeter: &mut Process) -> String {
    let mut printed = Vec::new();
    loop {
        let line = greeter.next_line().await;
        let line = line.unwrap_or_else(|| panic!("no command is in {printed:#?}"));
        if line.trim_start().starts_with("curl ") {
            return line;
        }
        printed.push(line);
    }
}
