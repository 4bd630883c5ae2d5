//! What `generate kubernetes` prints and refuses. `.ci/kubernetes` runs the manifests.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::traitwire;
use crate::common::exit;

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
