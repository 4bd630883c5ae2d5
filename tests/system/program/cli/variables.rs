//! Options that are set in the environment.

use std::process::Output;

use super::command;
use crate::common::wait::soon;

#[tokio::test]
async fn variables_stand_for_the_options_of_their_command() {
    let folder = tempfile::tempdir().unwrap();
    for (variable, value, arguments, code, expected) in [
        ("VERSION_JSON", "1", "version", 0, r#""version":"#),
        ("VERSION_JSON", "perhaps", "version", 2, "perhaps"),
        ("TOKEN_LIST_JSON", "true", "token list", 1, r#"{"error":"#),
        ("KV_GET_JSON", "true", "kv get", 2, r#"{"error":"#),
        ("KV_GET_JSON", "false", "kv get", 2, "\nUsage:"),
        ("KV_GET_TIMEOUT", "soon", "kv get k", 2, "set by the environment variable TRAITWIRE_KV_GET_TIMEOUT"),
        ("HEARTBEAT", "soon", "serve --check --heartbeat 20ms", 0, r#""heartbeat_ms": 20"#),
        ("ALLOW_HOST", "a.example,b.example", "serve --check", 0, r#""b.example""#),
        ("BOOTSTRAP", "false", "serve --check --memory", 0, r#""bootstrap": false"#),
        ("BOOTSTRAP", "true", "serve --check --memory", 2, "TRAITWIRE_BOOTSTRAP"),
        ("BOOTSTRAP", "true", "serve --check --memory --bootstrap=false", 0, r#""bootstrap": false"#),
        ("INSECURE", "false", "serve --check --listen 0.0.0.0:7101 --insecure=true", 0, "0.0.0.0:7101"),
        ("INSECURE", "true", "serve --check --listen 0.0.0.0:7101 --insecure=false", 2, "other machines can reach"),
        // A restore never goes to the folder of a node by accident.
        ("DATA", "node", "restore backup", 2, "--data"),
        ("TOKEN_ADD_WRITE", "", "token add ada", 2, "TRAITWIRE_TOKEN_ADD_WRITE is empty"),
        ("TOKEN_ADD_WRITE", "a/", "token add ada", 0, "tw_"),
        ("TOKEN_ADD_JSON", "true", "token list", 0, "ada\twrite"),
    ] {
        let mut command = command("http://127.0.0.1:1", &arguments.split(' ').collect::<Vec<_>>());
        command.current_dir(&folder).env(format!("TRAITWIRE_{variable}"), value);
        let Output { status, stdout, stderr } = soon(command.output()).await.unwrap();
        let printed = String::from_utf8([stdout, stderr].concat()).unwrap();
        assert!(status.code() == Some(code) && printed.contains(expected), "{variable}={value} {arguments}: {printed}");
    }
}
