//! After the steps of `docs/operating/erase-data.md`, no file that is left has the erased text.

use std::path::{Path, PathBuf};

use super::guide::read;
use super::reader::{STOP_SERVER, follow_comments};
use crate::common::process::{example, free_ports};
use crate::common::script::{local_script, run_script};

/// The text that the page erases, and the commands with which it stores and deletes it.
const ADDRESS: &str = "ada@example.org";
const PUT: &str = "traitwire kv put contact ada@example.org";
const DELETE: &str = "traitwire kv delete contact --force";
/// The text that the tests erase instead. A file may split it once, so the search is for either half.
const MARK: &str = "Quokka7Zephyr3Vixen9Jackdaw5";
/// The files in which every test must find the mark before the steps: the log of a node, a backup and the archive.
const ALWAYS: [&str; 3] = ["/wal-", "earlier.backup", "archive/"];

/// The page, with the commands that store and delete the mark. Before the deletion, it takes a backup. Before step 3,
/// it copies all files to `../before`. The messages of the nodes go to a file, so that they are searched too.
fn page(put: &str, delete: &str) -> String {
    let backup = "traitwire backup --out earlier.backup";
    // A running node may remove a file while it is copied.
    let copy = "wait $ARCHIVER\nuntil cp -a . ../before; do rm -rf ../before; done\nrm earlier.backup";
    let mut page = read("docs/operating/erase-data.md");
    for (printed, own) in [
        (PUT, format!("{put}\n{backup}").as_str()),
        (DELETE, delete),
        ("wait $ARCHIVER", copy),
        ("   # in a second terminal", " 2>> messages   # in a second terminal"),
    ] {
        assert!(page.contains(printed), "the page lacks {printed}");
        page = page.replace(printed, own);
    }
    page.replace(ADDRESS, MARK)
}

/// The same for the node `notes`, which gets these calls.
fn notes_page(put: &str) -> String {
    page(put, "traitwire call notes.erase")
        .replace("kv put greeting hello", r#"call notes.keep '{"text":"hello"}'"#)
        .replace("kv get greeting", "call notes.kept")
}

/// Runs a page with `program` in place of `traitwire`. Before the steps, a file with each of `places` in its path must
/// have the mark. After them, none may have it.
async fn follow(page: &str, program: &str, places: &[&str]) {
    let port = free_ports(3);
    let directory = tempfile::tempdir().unwrap();
    let work = directory.path().join("work");
    std::fs::create_dir(&work).unwrap();
    let commands = local_script(&follow_comments(page), port);
    let commands = commands.replace("traitwire", program);
    let examples = example("notes").parent().unwrap().display().to_string();
    let variables = format!("export PATH=$PATH:{examples} NOTES_ENDPOINTS=http://127.0.0.1:{port}\n");
    let (out, _) = run_script(&(variables + &commands + STOP_SERVER), &work, port).await;
    assert!(out.lines().last().unwrap().contains("hello"), "the other data is still there: {out}");

    let before = marked_files(&directory.path().join("before"));
    for place in ALWAYS.iter().chain(places) {
        let is_found = before.iter().any(|file| file.to_str().unwrap().contains(place));
        assert!(is_found, "the search must find the mark in {place}, and has found it in {before:?}");
    }
    assert_eq!(marked_files(&work), Vec::<PathBuf>::new());
}

/// The files below a directory that have a half of the mark. Plain bytes are enough: if a kind of file came to be
/// compressed or encoded, the search before the steps would fail.
fn marked_files(directory: &Path) -> Vec<PathBuf> {
    let (first, second) = MARK.split_at(MARK.len() / 2);
    let halves = regex::bytes::Regex::new(&format!("{first}|{second}")).unwrap();
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(marked_files(&path));
        } else if halves.is_match(&std::fs::read(&path).unwrap()) {
            found.push(path);
        }
    }
    found
}

/// A call of `notes` with the mark, and then backups until the files that `pattern` names have it. Some backups in a
/// row cause a checkpoint.
fn saved_call(method: &str, more_arguments: &str, pattern: &str) -> String {
    let call = format!(r#"traitwire call notes.{method} '{{"text":"{MARK}"{more_arguments}}}'"#);
    let is_saved = format!("grep -rqs {MARK} traitwire-data/node-*/{pattern}");
    format!("{call}\nuntil {is_saved}; do traitwire backup --out - > /dev/null; done")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_of_the_store_is_erased() {
    follow(&page(PUT, DELETE), "traitwire", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_of_the_store_is_erased() {
    let page = page(&format!("traitwire kv put {MARK} yes"), &format!("traitwire kv delete {MARK} --force"));
    follow(&page, "traitwire", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_field_is_erased() {
    follow(&notes_page(&saved_call("field", "", "*.snap")), "notes", &[".snap"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_is_erased() {
    follow(&notes_page(&saved_call("row", r#","times":1"#, "tables-*")), "notes", &["/tables-"]).await;
}

/// The row has 840 kB, which the engine stores in four chunks.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_row_is_erased() {
    follow(&notes_page(&saved_call("row", r#","times":30000"#, "tables-*")), "notes", &["/tables-"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_is_erased() {
    follow(&notes_page(&format!(r#"traitwire call notes.timer '{{"text":"{MARK}"}}'"#)), "notes", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_under_an_idempotency_key_is_erased() {
    let call = format!(r#"traitwire call notes.reply '{{"text":"{MARK}"}}' --idempotency-key first"#);
    follow(&notes_page(&call), "notes", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_is_erased_by_a_second_round() {
    let page = notes_page(&format!(r#"traitwire call notes.event '{{"text":"{MARK}"}}'"#));
    let steps = &page[page.find("**3. ").unwrap()..];
    let second_round = steps
        .replace("clean-data", "cleaner-data")
        .replace("clean.backup", "cleaner.backup")
        .replace("rm -r traitwire-data archive", "rm -r clean-data clean.backup");
    // In the first round, `grep` finds the mark.
    follow(&(page.replace("   # fails", "") + &second_round), "notes", &[]).await;
}
