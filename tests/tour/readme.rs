//! The commands of the README work as printed, in their order.

use crate::common::process::{example, free_ports};
use crate::common::script::{local_script, run_script};

const README: &str = include_str!("../../README.md");

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_readme_work_in_order() {
    let port = free_ports(3);
    // The reader starts the cluster in one terminal, and calls it from another once it is ready.
    let cluster = "\"$COUNTER\" cluster --port 7101 &\n\
        curl --retry 9 --retry-connrefused --retry-all-errors http://127.0.0.1:7102/readyz";
    let call = README.lines().find(|line| line.starts_with("curl ")).unwrap();
    let commands = README
        .replace("cargo run -- demo", "traitwire demo")
        .replace("cargo run -- schema", "traitwire schema")
        .replace("cargo run --example counter -- cluster", cluster)
        .replace("cargo run --example counter -- state", "\"$COUNTER\" state")
        .replace(call, &format!("echo \"replies: $({call}) $({call}).\""));
    let commands = local_script(&commands, port);
    let script = format!("COUNTER='{}'\n{commands}\nkill $! && wait $!", example("counter").display());

    let directory = tempfile::tempdir().unwrap();
    let (out, err) = run_script(&script, directory.path(), port).await;
    assert!(out.contains("replies: 2 2."), "{out}\n---\n{err}");
    assert_demo_is_as_quoted(&out);
    for part in ["raft.append_entries", "AppendEntriesArgs", r#"{"key":"visits","value":2}"#] {
        assert!(out.contains(part), "{part} is not in\n{out}");
    }
    std::net::TcpListener::bind(("127.0.0.1", port)).expect("nothing is left running");
}

/// `demo` prints the lines that the README quotes, in their order, except for numbers.
fn assert_demo_is_as_quoted(out: &str) {
    let (_, quoted) = README.split_once("```text\n").unwrap();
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
