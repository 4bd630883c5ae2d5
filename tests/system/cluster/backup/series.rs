//! No routine loses the last good backup: not an empty cluster, a full volume, or a copy to S3.

use super::Desk;
use crate::common::exit;
use crate::common::machines::Machines;
use crate::common::process::free_ports;
use crate::common::script::shell_lines;

#[tokio::test(flavor = "multi_thread")]
async fn the_backups_of_an_empty_cluster_spare_the_last_one_of_the_lost_cluster() {
    let mut machines = Machines::bootstrapped(1).await;
    let desk = Desk::new(machines.url(1));
    let backup = async || desk.traitwire(&["backup", "--out", ".", "--keep", "2"]).await;
    for _ in 0..2 {
        assert_eq!(backup().await.0, exit::SUCCESS);
    }
    let last_real = desk.files().pop().unwrap();

    machines.kill(1).await;
    machines.wipe(1);
    machines.start(1, &[]).await;
    machines.settled().await;
    for _ in 0..2 {
        assert_eq!(backup().await.0, exit::SUCCESS);
    }
    let (code, _, error) = backup().await;
    assert!(code == exit::SUCCESS && error.contains(&format!("{last_real} stays")), "{error}");
    assert_eq!((desk.files().len(), &desk.files()[0]), (3, &last_real));
    // Only the operator knows which of the two is meant.
    let (code, _, error) = desk.traitwire(&["restore", ".", "--data", "restored"]).await;
    assert!(code == exit::FAILED && error.contains("--from-cluster") && error.contains(&last_real), "{error}");
    let (code, _, error) = desk.traitwire(&["backup", "verify", &last_real, "--from-cluster", &"1".repeat(32)]).await;
    assert!(code == exit::FAILED && error.contains("is not a backup of cluster"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount a small file system"]
async fn a_full_volume_gives_up_older_backups_but_never_the_last() {
    let machines = Machines::bootstrapped(1).await;
    let desk = Desk::new(machines.url(1));
    // The volume has room for three backups. Giving up two of them makes no room for the larger one.
    let script = r#"set -eu
        mkdir volume && mount -t tmpfs -o size=3500k tmpfs volume
        head -c 1000000 /dev/zero | tr '\0' x | "$TRAITWIRE" kv put large - >&2
        for _ in 1 2 3 4 5; do "$TRAITWIRE" backup --out volume --keep 7 >&2; done
        ls -A volume | wc -l
        head -c 1900000 /dev/zero | tr '\0' x | "$TRAITWIRE" kv put larger - >&2
        "$TRAITWIRE" backup --out volume --keep 7 || ls -A volume | wc -l
        "$TRAITWIRE" backup verify volume >&2"#;
    let (code, out, error) = desk.run("unshare", &["--map-root-user", "--mount", "sh", "-c", script]).await;
    assert!(code == exit::SUCCESS && out == "3\n3\n" && error.contains("so they stay: add space"), "{out}{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs rclone"]
async fn the_recipe_for_s3_copies_only_whole_backups() {
    let mut machines = Machines::bootstrapped(1).await;
    machines.write(&[1], "before").await;
    let desk = Desk::new(machines.url(1));
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/operating/restore-a-backup.md"));
    let page = page.unwrap();
    let lines: Vec<_> = shell_lines(&page).into_iter().filter(|line| line.contains("rclone")).collect();
    let [save, fetch] = &lines[..] else { panic!("the page has other commands: {lines:?}") };
    let port = free_ports(1);
    let with_s3 = |commands: &str| {
        format!(
            r#"set -eu; trap 'kill $(jobs -p); wait' EXIT; traitwire() {{ "$TRAITWIRE" "$@"; }}
            mkdir -p s3/bucket
            export RCLONE_CONFIG=/dev/null RCLONE_CONFIG_REMOTE_TYPE=s3 RCLONE_CONFIG_REMOTE_PROVIDER=Rclone
            export RCLONE_CONFIG_REMOTE_ACCESS_KEY_ID=tester RCLONE_CONFIG_REMOTE_SECRET_ACCESS_KEY=password
            export RCLONE_CONFIG_REMOTE_ENDPOINT=http://127.0.0.1:{port}
            rclone serve s3 s3 --addr 127.0.0.1:{port} --auth-key tester,password &
            curl --silent --retry 9 --retry-connrefused http://127.0.0.1:{port} >/dev/null
            {commands}
            ls s3/bucket/traitwire | wc -l"#
        )
    };
    let (code, out, error) = desk.shell(&with_s3(save)).await;
    assert!(code == exit::SUCCESS && out.ends_with("\n1\n"), "{out}{error}");

    // The cluster is down, and the local copies are lost.
    machines.kill(1).await;
    let (code, out, error) = desk.shell(&with_s3(&format!("rm -r backups\n({save}) || true\n{fetch}"))).await;
    assert!(code == exit::SUCCESS && out.contains("restores revision") && out.ends_with("\n1\n"), "{out}{error}");

    // The newest backup is in the fork with the highest number.
    let add_forks =
        "cd s3/bucket/traitwire && mkdir fork-2 fork-10 && mv *.backup fork-10 && echo old >fork-2/a.backup";
    assert_eq!(desk.shell(add_forks).await.0, exit::SUCCESS);
    let (code, out, error) = desk.shell(&with_s3(fetch)).await;
    assert!(code == exit::SUCCESS && out.contains("restores revision"), "{out}{error}");
}
