//! The section of "Capacity" on outgrowing one group works as printed, with nginx and PostgreSQL.

use super::guide::{assert_contains, read};
use super::reader::follow_comments;
use crate::common::process::{example, free_ports};
use crate::common::script::{run_script, shell_lines};

/// The ports on the page: those of two clusters, and that of nginx.
const PORTS: [u16; 7] = [7101, 7102, 7103, 7201, 7202, 7203, 8080];

/// The text of the first block in this language.
fn block<'a>(page: &'a str, language: &str) -> &'a str {
    page.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nginx and PostgreSQL"]
async fn tenants_are_spread_over_clusters_and_exported() {
    let port = free_ports(7);
    let folder = tempfile::tempdir().unwrap();
    let mut page = follow_comments(&read("docs/one-group.md"));
    for (old, new) in PORTS.into_iter().zip(port..) {
        page = page.replace(&format!(":{old}"), &format!(":{new}")).replace(&format!(" {old}"), &format!(" {new}"));
    }
    std::fs::write(folder.path().join("tenants.conf"), block(&page, "nginx")).unwrap();
    std::fs::write(folder.path().join("load.sql"), block(&page, "sql")).unwrap();
    let commands: Vec<_> = shell_lines(&page).into_iter().filter(|line| !line.starts_with("cargo ")).collect();
    // `pg_virtualenv` runs its command beside a temporary server.
    let commands = commands.join("\n").replace("psql ", "pg_virtualenv -t psql ");
    // The export without its last line is refused.
    let cut = "sed -i '$d' east.jsonl; pg_virtualenv -t psql --set ON_ERROR_STOP=1 --file load.sql 2>&1 || true";
    let commands = format!("{commands}\n{cut}");
    let path = format!("PATH={}:$PATH:/usr/sbin", example("ledger").parent().unwrap().display());
    let script = format!("set -eux -o pipefail; trap 'kill $(jobs -p) || true; wait' EXIT\n{path}\n{commands}");
    let (out, _) = run_script(&script, folder.path(), port).await;
    assert_contains(&out, &["This cluster is not the home of the tenant", " acme   |        3 |  1500\n"]);
    assert_contains(&out, &["ERROR:  the export is incomplete"]);
    assert_eq!(out.matches(" acme   |").count(), 1, "{out}");
}
