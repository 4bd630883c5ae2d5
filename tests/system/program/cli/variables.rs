//! Options that are set in the environment.

use std::process::Output;

use super::command;
use crate::common::exit;
use crate::common::wait::soon;

#[tokio::test]
async fn variables_stand_for_the_options_of_their_command() {
    let folder = tempfile::tempdir().unwrap();
    for (variable, value, arguments, code, expected) in [
        ("VERSION_JSON", "1", "version", exit::SUCCESS, r#""version":"#),
        ("VERSION_JSON", "perhaps", "version", exit::USAGE, "perhaps"),
        ("TOKEN_LIST_JSON", "true", "token list", exit::FAILED, r#"{"error":"#),
        ("KV_GET_JSON", "true", "kv get", exit::USAGE, r#"{"error":"#),
        ("KV_GET_JSON", "false", "kv get", exit::USAGE, "\nUsage:"),
        ("KV_GET_TIMEOUT", "soon", "kv get k", exit::USAGE, "set by the environment variable TRAITWIRE_KV_GET_TIMEOUT"),
        ("HEARTBEAT", "soon", "serve --check --heartbeat 20ms", exit::SUCCESS, r#""heartbeat_ms": 20"#),
        ("ALLOW_HOST", "a.example,b.example", "serve --check", exit::SUCCESS, r#""b.example""#),
        ("BOOTSTRAP", "false", "serve --check --memory", exit::SUCCESS, r#""bootstrap": false"#),
        ("BOOTSTRAP", "true", "serve --check --memory", exit::USAGE, "TRAITWIRE_BOOTSTRAP"),
        ("BOOTSTRAP", "true", "serve --check --memory --bootstrap=false", exit::SUCCESS, r#""bootstrap": false"#),
        ("INSECURE", "false", "serve --check --listen 0.0.0.0:7101 --insecure=true", exit::SUCCESS, "0.0.0.0:7101"),
        (
            "INSECURE",
            "true",
            "serve --check --listen 0.0.0.0:7101 --insecure=false",
            exit::USAGE,
            "other machines can reach",
        ),
        // A restore never goes to the folder of a node by accident.
        ("DATA", "node", "restore backup", exit::USAGE, "--data"),
        ("TOKEN_ADD_WRITE", "", "token add ada", exit::USAGE, "TRAITWIRE_TOKEN_ADD_WRITE is empty"),
        ("TOKEN_ADD_WRITE", "a/", "token add ada", exit::SUCCESS, "tw_"),
        ("TOKEN_ADD_JSON", "true", "token list", exit::SUCCESS, "ada\twrite"),
    ] {
        let mut command = command("http://127.0.0.1:1", &arguments.split(' ').collect::<Vec<_>>());
        command.current_dir(&folder).env(format!("TRAITWIRE_{variable}"), value);
        let Output { status, stdout, stderr } = soon(command.output()).await.unwrap();
        let printed = String::from_utf8([stdout, stderr].concat()).unwrap();
        assert!(status.code() == Some(code) && printed.contains(expected), "{variable}={value} {arguments}: {printed}");
    }
}
