//! What `generate kubernetes` prints and refuses. `.ci/kubernetes` runs the manifests.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{command, traitwire};
use crate::common::exit;
use crate::common::machines::binary;
use crate::common::process::new_command;
use crate::common::wait::soon;

async fn run(arguments: &[&str]) -> (i32, String, String) {
    traitwire("http://127.0.0.1:1", arguments).await
}

async fn generate(options: &[&str]) -> (i32, String, String) {
    run(&[&["generate", "kubernetes", "--image=shop:1"], options].concat()).await
}

#[tokio::test]
async fn keys_are_printed_only_on_request_and_never_that_of_the_ca() {
    let (code, out, _) = generate(&["--name=shop", "--namespace=test"]).await;
    assert!(code == exit::SUCCESS && !out.contains("kind: Secret"), "{out}");
    assert!(out.contains(",3=https://shop-2.shop-peers.test.svc:7101\""), "{out}");

    let directory = tempfile::tempdir().unwrap();
    let certs = directory.path().to_str().unwrap();
    // A new CA would lock out the clients of a running cluster.
    let (code, out, error) = generate(&["--certs", certs]).await;
    assert!(code == exit::FAILED && out.is_empty() && error.contains("cert ca"), "{error}");
    assert_eq!(run(&["cert", "ca", "--dir", certs]).await.0, exit::SUCCESS);
    let (_, out, _) = generate(&["--certs", certs]).await;
    let is_printed = |file| out.contains(&STANDARD.encode(std::fs::read(directory.path().join(file)).unwrap()));
    assert_eq!(["node-1-2-3.key", "traitwire-backup.key", "ca.key"].map(is_printed), [true, true, false]);
    let (_, out, _) = generate(&["--certs", certs, "--only-secrets"]).await;
    assert_eq!(out.lines().filter(|line| line.starts_with("kind: ")).collect::<Vec<_>>(), ["kind: Secret"; 2]);
}

#[tokio::test]
async fn values_that_would_break_the_manifests_are_refused() {
    for option in ["image", "name", "namespace", "memory", "storage", "storage-class", "backup-schedule", "restore"] {
        for value in ["", "a\"b", "a\\b", "a\nb", "$(A)"] {
            let (code, _, error) = run(&["generate", "kubernetes", &format!("--{option}={value}")]).await;
            assert!(code == exit::USAGE && error.contains("invalid value"), "--{option}={value}: {error}");
        }
    }
    for option in [
        "--name=Shop",
        "--name=1a",
        "--nodes=0",
        "--memory=512m",
        "--memory=1M",
        "--only-secrets",
        "--recover=3",
        "--archive=7",
        "--archive=7 d",
        "--until=5",
        "--storage=0Gi",
        "--restore=../a",
        "--storage-class=Fast_SSD",
    ] {
        assert_eq!(generate(&[option]).await.0, exit::USAGE, "{option}");
    }
}

#[tokio::test]
async fn an_archive_takes_the_place_of_scheduled_backups_and_is_restored_up_to_a_moment() {
    let (_, out, _) = generate(&["--archive=7d"]).await;
    assert!(out.contains(r#"[backup, --follow, --out, /backups, --keep, "7d"]"#) && !out.contains("CronJob"), "{out}");
    let (_, out, _) = generate(&["--restore=newest", "--until=2030-05-17 11:41+02:00"]).await;
    assert!(out.contains(r#"/data, --until, "2030-05-17T09:41:00.000Z"]"#), "{out}");
}

#[tokio::test]
async fn the_file_of_settings_forgets_no_option() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("shop.json");
    let settings = format!("--settings={}", file.display());
    let (code, out, error) = generate(&[&settings]).await;
    assert!(code == exit::USAGE && out.is_empty() && error.contains("No such file"), "{error}");

    std::fs::write(&file, "\u{feff}{ \"machines\": 4 }\r\n").unwrap();
    assert_eq!(generate(&[&settings, "--nodes=5", "-n", "prod", "--pull-secret=registry"]).await.0, exit::SUCCESS);
    let (_, out, _) = run(&["generate", "kubernetes", &settings, "--image=shop:2"]).await;
    for part in ["replicas: 5", "minDomains: 4", r#"namespace: "prod""#, r#""shop:2""#, r#"[{ name: "registry" }]"#] {
        assert!(out.contains(part), "{part} is not in {out}");
    }
    assert_eq!(run(&["generate", "kubernetes", &settings]).await, (exit::SUCCESS, out, String::new()));
}

#[tokio::test]
async fn a_look_saves_nothing_and_a_change_keeps_the_comments() {
    const TEXT: &str = "// Production\r\n{\r\n  \"image\": \"shop:1\", // pinned\r\n}\r\n";
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("shop.json");
    let settings = format!("--settings={}", file.display());
    let utf16: Vec<_> = format!("\u{feff}{TEXT}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(&file, &utf16).unwrap();

    let (_, out, error) = generate(&[&settings, "--nodes=5", "--no-save"]).await;
    assert!(out.contains("replicas: 5") && error.contains("not saved"), "{error}");
    // `script` gives the command a terminal.
    let look = format!("'{}' generate kubernetes '{settings}' --nodes=5", env!("CARGO_BIN_EXE_traitwire"));
    let screen = soon(new_command("script").args(["-qec", &look, "/dev/null"]).output()).await.unwrap().stdout;
    let screen = String::from_utf8(screen).unwrap();
    assert!(screen.contains("replicas: 5") && screen.contains("the output is a terminal"), "{screen}");
    assert_eq!(std::fs::read(&file).unwrap(), utf16);

    let (_, _, error) = generate(&[&settings, "--nodes=5"]).await;
    assert!(error.contains(r#"shop.json: "nodes": 5"#), "{error}");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), TEXT.replace('}', "  \"nodes\": 5,\r\n}"));
}

#[tokio::test]
async fn a_file_of_settings_that_is_not_passed_gets_a_warning() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("traitwire.json"), r#"{ "nodes": 5 }"#).unwrap();
    for (option, is_warned) in [("--machines=3", true), ("--settings=traitwire.json", false)] {
        let mut generate = command("http://127.0.0.1:1", &["generate", "kubernetes", "--image=shop:1", option]);
        let output = soon(generate.current_dir(&directory).output()).await.unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{error}");
        assert_eq!(error.contains("traitwire.json is not read"), is_warned, "{error}");
    }
}

#[tokio::test]
async fn the_binary_of_a_service_warns_under_its_own_name() {
    for nodes in ["--nodes=1", "--nodes=3"] {
        let mut generate = new_command(binary("counter"));
        let output = soon(generate.args(["generate", "kubernetes", "--image=shop:1", nodes]).output()).await.unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(error.starts_with("counter: with"), "{error}");
    }
}
