//! The page about the macro shows real code, and its steps add a method to the store.

use std::path::Path;
use std::time::Duration;

use super::expansion::{assert_is_generated, blocks};
use super::guide::{assert_contains, read, root};
use super::reader::{STOP_SERVER, follow_comments};
use crate::common::process::{example, free_ports, new_command};
use crate::common::script::{run_script_within, shell_lines};
use crate::common::wait::soon;

const PAGE: &str = "docs/macro.md";

/// How long the steps may take. They compile the store three times.
const STEPS_TIMEOUT: Duration = Duration::from_secs(900);

/// The name of the changed binary. With the usual name, it would replace the one that other tests run.
const BINARY: &str = "traitwire-with-exists";

#[tokio::test]
async fn the_two_servers_are_printed_as_they_are_compiled() {
    let page = read(PAGE);
    let source = read("examples/by_hand.rs");
    let [service, by_hand, generated] = blocks(&page, "rust,ignore")[..] else { panic!("{PAGE} has other blocks") };
    assert_contains(&source, &[service, by_hand]);
    assert_is_generated(generated, &source);

    let output = soon(new_command(example("by_hand")).output()).await.unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8(output.stdout).unwrap().trim_end(), blocks(&page, "text")[0]);
}

#[test]
fn the_diffs_apply() {
    let page = read(PAGE);
    let files: Vec<_> = edited_files(&page).into_iter().map(|file| file.path).collect();
    assert_eq!(files, ["src/services/kv.rs", "src/state.rs", "src/rights/needs.rs"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "compiles a changed copy of the store"]
async fn the_steps_add_a_method() {
    let page = read(PAGE);
    let directory = tempfile::tempdir().unwrap();
    let copy = directory.path();
    copy_workspace(copy).await;
    for file in edited_files(&page) {
        std::fs::write(copy.join(file.path), file.text).unwrap();
    }

    let port = free_ports(1);
    let (out, err) = run_script_within(STEPS_TIMEOUT, &script_of(&page, port), copy, port).await;
    assert_contains(&err, &["// The expansion of `Kv`.", "pub struct KvStub"]);
    assert_contains(&out, &["Returns whether a key exists", r#"false{"version":1,"err":null}true"#]);
    for path in ["rpc-schema/rpc.lock.json", "rpc-schema/schemas/types/KvExistsArgs.json"] {
        assert_contains(&read(copy.join(path)), &["KvExistsArgs"]);
    }
    for path in ["src/services/numbers.json", "rpc-schema/schemas/grpc/traitwire/kv/v1/kv.proto"] {
        assert_contains(&read(copy.join(path)), &["ExistsRequest"]);
    }
}

struct EditedFile<'a> {
    path: &'a str,
    text: String,
}

/// The files of the repository after the diffs of the page. The sentence before a diff ends with the file's path.
fn edited_files(page: &str) -> Vec<EditedFile<'_>> {
    let mut files = Vec::new();
    for (before, diff) in page.split("`:\n\n```diff\n").zip(blocks(page, "diff")) {
        let (_, path) = before.rsplit_once('`').unwrap();
        let old = lines_without(diff, '+');
        let new = lines_without(diff, '-');
        let text = read(path);
        assert_eq!(text.matches(&old).count(), 1, "{path} must have exactly one place for\n{diff}");
        files.push(EditedFile { path, text: text.replace(&old, &new) });
    }
    files
}

/// One side of a diff: the lines that do not begin with `sign`, without their first column.
fn lines_without(diff: &str, sign: char) -> String {
    diff.lines().filter(|line| !line.starts_with(sign)).map(|line| format!("{}\n", &line[1..])).collect()
}

/// Copies what the steps change, and links to the rest. Cargo knows a crate by its path within the workspace, so it
/// finds every crate but the store already built.
async fn copy_workspace(copy: &Path) {
    const COPIED: [&str; 4] = ["Cargo.lock", "src", "rpc-schema/rpc.lock.json", "rpc-schema/schemas"];
    const SKIPPED: [&str; 4] = [".git", "Cargo.toml", "rpc-schema", "target"];
    for directory in ["", "rpc-schema"] {
        std::fs::create_dir_all(copy.join(directory)).unwrap();
        for entry in std::fs::read_dir(root().join(directory)).unwrap() {
            let path = Path::new(directory).join(entry.unwrap().file_name());
            let original = root().join(&path);
            let name = path.to_str().unwrap();
            if COPIED.contains(&name) {
                let copied = new_command("cp").arg("-R").arg(original).arg(copy.join(&path)).status().await;
                assert!(copied.unwrap().success(), "cannot copy {name}");
            } else if !SKIPPED.contains(&name) {
                std::os::unix::fs::symlink(original, copy.join(&path)).unwrap();
            }
        }
    }
    std::fs::write(copy.join("Cargo.toml"), manifest_of_copy()).unwrap();
}

/// The root manifest with another version and binary, so that the copy overwrites no build of the original.
fn manifest_of_copy() -> String {
    let changes = [
        ("\nversion.workspace = true\n", format!("\nversion = \"{}+copy\"\n", env!("CARGO_PKG_VERSION"))),
        ("default-run = \"traitwire\"", format!("default-run = \"{BINARY}\"")),
        ("[[bin]]\nname = \"traitwire\"", format!("[[bin]]\nname = \"{BINARY}\"")),
    ];
    let mut manifest = read("Cargo.toml");
    for (old, new) in changes {
        assert_eq!(manifest.matches(old).count(), 1, "Cargo.toml must have exactly one {old:?}");
        manifest = manifest.replace(old, &new);
    }
    manifest
}

/// The commands of the page, with the target directory of this test.
fn script_of(page: &str, port: u16) -> String {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
    let commands = shell_lines(&follow_comments(page))
        .join("\n")
        .replace("--bin traitwire", &format!("--bin {BINARY}"))
        .replace("7101", &port.to_string())
        .replace("curl ", "curl --fail --silent --show-error ");
    // Cargo describes the package to its tests. Build scripts watch some of those variables, and would run again.
    format!(
        "set -eux -o pipefail; trap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n\
         unset ${{!CARGO_PKG_@}} ${{!CARGO_MANIFEST_@}}\n\
         export CARGO_TARGET_DIR={target:?} CARGO_NET_OFFLINE=true\n\
         {commands}\n\
         {STOP_SERVER}\n"
    )
}
