//! The call, the generated code and the schema that the README shows are real. The tour runs its commands, and its
//! replicated service is tested as documentation of the crate.

use serde_json::Value;

use super::expansion::{assert_is_generated, blocks};
use super::guide::{assert_contains, read};
use crate::common::exit;
use crate::common::process::{Process, example, new_command};
use crate::common::wait::soon;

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
    let url = url_in(&curl);
    let http = crate::common::plain_http().build().unwrap();
    let response = soon(http.get(format!("{url}/_schema/types/Person.json")).send()).await.unwrap();
    let served: Value = soon(response.json()).await.unwrap();
    let shown: Value = serde_json::from_str(blocks(&read("README.md"), "json")[0]).unwrap();
    assert_eq!(shown, served);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_call_gets_the_reply_that_is_shown() {
    let readme = read("README.md");
    let (call, reply) = blocks(&readme, "console")[0].split_once('\n').unwrap();
    let mut greeter = Process::start(&mut new_command(example("greeter"))).unwrap();
    let curl = printed_curl(&mut greeter).await;
    let command = call.strip_prefix("$ ").unwrap().replace("$URL", url_in(&curl));
    let output = soon(new_command("sh").args(["-c", &command]).output()).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), reply, "{output:?}");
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

/// The server's URL in that command.
fn url_in(curl: &str) -> &str {
    curl.split([' ', '\'']).find_map(|word| word.strip_suffix("/greeter.greet")).unwrap()
}
