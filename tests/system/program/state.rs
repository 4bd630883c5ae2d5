//! The `state` commands, and what `debug wal` and `debug snapshot` show of a service's data.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use traitwire::{CallOptions, Code, RpcClient};
use traitwire_raft::backup::{Reader, Writer};

use crate::common::burst::Call;
use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE, Program, binary};
use crate::common::process::new_command;
use crate::common::wait::{until, within};

/// A text that a terminal or a page must not act on.
const HOSTILE: &str = "<img src=x onerror=alert(1)>\u{1b}[2J\u{9b}\u{202e}\n";

/// The nodes of an example, and its command line.
pub(super) struct Example {
    pub(super) machines: Machines,
    name: &'static str,
}

/// The exit code of a command, and what it has printed.
#[derive(Debug)]
struct Ran {
    code: i32,
    out: String,
    err: String,
}

impl Ran {
    fn lines(&self) -> Vec<Value> {
        self.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[track_caller]
    fn assert_fails(&self, code: i32, message: &str) {
        assert!(self.code == code && self.err.contains(message), "{self:?}");
    }
}

async fn run(program: PathBuf, arguments: &[impl AsRef<OsStr>], input: &[u8]) -> Ran {
    let mut command = new_command(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let input = input.to_vec();
    tokio::spawn(async move { stdin.write_all(&input).await });
    let output = within(PATIENCE, "a command", child.wait_with_output()).await.unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    assert!(!format!("{out}{err}").contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{out:?} {err:?}");
    Ran { code: output.status.code().unwrap(), out, err }
}

impl Example {
    pub(super) async fn start(name: &'static str, nodes: u64) -> Self {
        let mut machines = Machines::with_program(nodes, Program::Example(name)).await;
        machines.start_all(&[]).await;
        machines.leader().await;
        Self { machines, name }
    }

    pub(super) fn client(&self) -> RpcClient {
        RpcClient::new(self.machines.url(1), 0)
    }

    pub(super) async fn call(&self, method: &str, arguments: Value) -> Value {
        self.client().try_call(method, &arguments).await.unwrap()
    }

    /// Runs a command, whose words are separated by spaces, with the endpoints of the cluster.
    async fn run(&self, line: &str) -> Ran {
        let line = format!("{line} --endpoints {}", self.machines.urls().join(","));
        run(binary(self.name), &line.split(' ').collect::<Vec<_>>(), &[]).await
    }

    async fn lines(&self, line: &str) -> Vec<Value> {
        let ran = self.run(line).await;
        assert_eq!(ran.code, exit::SUCCESS, "{line}: {ran:?}");
        ran.lines()
    }

    /// Takes a backup, and returns its path and its bytes.
    async fn backup(&self) -> (PathBuf, Vec<u8>) {
        let file = self.machines.data(1).with_extension("backup");
        assert_eq!(self.run(&format!("backup --force --out {}", file.display())).await.code, exit::SUCCESS);
        let bytes = std::fs::read(&file).unwrap();
        (file, bytes)
    }
}

/// A queue with three jobs, of which the first is taken. The second has a hostile text, and the third a large one.
pub(super) async fn queue(nodes: u64) -> Example {
    let jobs = Example::start("jobs", nodes).await;
    let keyed = jobs.client().with(CallOptions::new().idempotency_key("first job"));
    let _: u64 = keyed.try_call("jobs.add", &json!({ "task": "print" })).await.unwrap();
    jobs.call("jobs.add", json!({ "task": HOSTILE })).await;
    jobs.call("jobs.add", json!({ "task": "x".repeat(2 << 20) })).await;
    jobs.call("jobs.take", json!({ "seconds": 600 })).await;
    jobs
}

/// How many seconds a date lies in the future.
fn seconds_until(date: &Value) -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    date.as_str().unwrap().parse::<chrono::DateTime<chrono::Utc>>().unwrap().timestamp() - now.as_secs().cast_signed()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_backup_or_export_needs_no_quorum() {
    let mut jobs = queue(3).await;
    jobs.machines.settled().await;
    jobs.machines.kill(2).await;
    jobs.machines.leader().await;
    let add = Call::new(&jobs.machines, 3, "jobs.add", json!({ "task": "last" })).with_key("last");
    add.insist().await;
    // The query shows that node 3 has applied the command.
    assert_eq!(Call::new(&jobs.machines, 3, "jobs.open", json!({})).json().await, 4);
    let revision = jobs.machines.status_of(3).await.applied_index;
    jobs.machines.kill(1).await;

    let file = jobs.machines.data(1).with_extension("backup");
    let saved = jobs.lines(&format!("backup --stale --json --out {}", file.display())).await.remove(0);
    assert!(saved["stale"] == true && saved["revision"].as_u64() >= Some(revision), "{saved}");
    let rows = jobs.lines("state export --stale --table open").await;
    assert_eq!(rows.iter().filter(|line| line["table"].is_string()).count(), 4);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: rows of 30 MB"]
async fn the_largest_rows_can_be_listed() {
    let model = Example::start("model", 1).await;
    for row in 0..3 {
        let work = json!({ "first_row": row, "rows": 1, "row_bytes": 30_000_000 });
        Call::new(&model.machines, 1, "model.work", json!({ "id": row, "work": work })).insist().await;
    }
    assert_eq!(model.lines("state list rows").await.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_sees_rows_timers_events_and_keys() {
    let mut jobs = queue(3).await;
    let tables = jobs.run("state tables").await.out;
    let words = tables.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in ["jobs.added value 3 ", "jobs.open table 3 2.00 MiB", "jobs.give_back: 1 pending", "keys: 1 in"] {
        assert!(words.contains(part), "{part} is not in {tables}");
    }
    let first = json!({ "number": 1, "task": "print", "attempt": 1, "worker": null });
    assert_eq!(jobs.lines("state get open 1").await, [first]);
    assert_eq!(jobs.lines("state get jobs.open 2").await[0]["task"], HOSTILE);
    assert_eq!(jobs.lines("state get open 3").await[0]["task"].as_str().unwrap().len(), 2 << 20);
    assert_eq!(jobs.lines("state get added").await, [3]);
    let keys = |rows: Vec<Value>| rows.iter().map(|row| row["key"].as_u64().unwrap()).collect::<Vec<_>>();
    assert_eq!(keys(jobs.lines("state list open --reverse").await), [3, 2, 1]);
    assert_eq!(keys(jobs.lines("state list free --from 2 --limit 1").await), [2]);

    let timers = jobs.lines("state timers").await;
    assert_eq!(timers, jobs.lines("state timers 1").await);
    assert_eq!(timers, jobs.lines(r#"state timers "1""#).await, "a key may be typed as it is printed");
    assert_eq!([&timers[0]["method"], &timers[0]["arguments"]], [&json!("jobs.give_back"), &json!({ "number": 1 })]);
    assert!((480..=600).contains(&seconds_until(&timers[0]["due"])), "{timers:?}");
    assert_eq!(jobs.lines("state timers --failed").await, [] as [Value; 0]);
    let events = jobs.lines("state events --limit 2").await;
    assert_eq!([&events[0]["events"], &events[1]["events"]], [&json!([{ "taken": 1 }]), &json!([{ "added": 3 }])]);
    assert!((-120..=0).contains(&seconds_until(&events[0]["date"])), "{events:?}");
    let used = run(binary("jobs"), &["state", "key", "first job", "--endpoints", &jobs.machines.url(2)], &[]).await;
    assert_eq!([&used.lines()[0]["method"], &used.lines()[0]["reply"]], [&json!("jobs.add"), &json!(1)]);

    for (line, code, message) in [
        ("state get opne 1", exit::USAGE, "no table or field `opne`: it has `jobs.added`, `jobs.open`"),
        ("state get open one", exit::USAGE, "`one` is not a key of `jobs.open`"),
        ("state get open", exit::USAGE, "is a table: give a key"),
        ("state get open 4", exit::NOT_FOUND, "`jobs.open` has no row with the key `4`"),
        ("state timers 2", exit::NOT_FOUND, "no such timer"),
        ("state key other", exit::NOT_FOUND, "no command has used the key `other`"),
        ("state export --table opne", exit::USAGE, "no table or field `opne`"),
    ] {
        let ran = jobs.run(line).await;
        ran.assert_fails(code, message);
        assert_eq!(ran.out, "", "{line}");
    }

    // The last node has no leader, and shows what it has.
    jobs.machines.settled().await;
    jobs.machines.kill(2).await;
    jobs.machines.kill(3).await;
    assert_eq!(jobs.lines("state events --limit 2 --stale").await, events);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_and_a_backup_show_what_was_stored() {
    let jobs = queue(1).await;
    let data = jobs.machines.data(1);
    let log = run(binary("jobs"), &["debug", "wal", "--json", data.to_str().unwrap()], &[]).await.lines();
    let added: Vec<_> = log.iter().filter(|line| line["method"] == "jobs.add").collect();
    assert_eq!([&added[0]["arguments"]["task"], &added[1]["arguments"]["task"]], ["print", HOSTILE]);
    assert!((-120..=0).contains(&seconds_until(&added[0]["date"])), "{}", added[0]);
    let text = run(binary("jobs"), &["debug", "wal", data.to_str().unwrap()], &[]).await.out;
    assert!(text.contains(r#"Z jobs.take {"seconds":600}"#) && text.lines().all(|line| line.len() < 400), "{text}");

    let (file, backup) = jobs.backup().await;
    let described = run(binary("jobs"), &["debug", "snapshot", "--json", "-"], &backup).await.lines();
    let tables = &described[0]["tables"]["by_name"];
    assert_eq!(["jobs.open", "jobs.free", "jobs.outbox"].map(|name| &tables[name]["rows"]), [3, 2, 0]);
    let text = run(binary("jobs"), &["debug", "snapshot", file.to_str().unwrap()], &[]).await.out;
    assert!(text.contains("table       jobs.free (rows: 2, "), "{text}");
}

/// A backup in which `old`, which must occur once, is replaced by `new`, with correct checksums.
fn rewritten(backup: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut reader = Reader::open(backup).unwrap();
    let mut state = Vec::new();
    std::io::Read::read_to_end(&mut reader, &mut state).unwrap();
    let starts: Vec<usize> = (0..state.len()).filter(|start| state[*start..].starts_with(old)).collect();
    let [start] = starts[..] else { panic!("the text occurs at {starts:?}") };
    state[start..][..new.len()].copy_from_slice(new);
    let mut writer = Writer::new(Vec::new(), reader.header()).unwrap();
    writer.write(&state).unwrap();
    writer.finish().unwrap().0
}

async fn export(backup: &[u8], out: Option<&Path>) -> Ran {
    let mut arguments = vec!["state", "export", "--from", "-"];
    arguments.extend(out.iter().flat_map(|out| ["--force", "--out", out.to_str().unwrap()]));
    run(binary("jobs"), &arguments, backup).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_says_whether_it_is_complete() {
    let jobs = queue(1).await;
    let lines = jobs.lines("state export").await;
    let kinds: Vec<_> = lines.iter().map(|line| line.as_object().unwrap().keys().next().unwrap().as_str()).collect();
    assert_eq!(kinds, ["export", "timer", "field", "table", "table", "table", "table", "table", "complete"]);
    assert_eq!([&lines[8]["complete"], &lines[8]["revision"]], [&json!(true), &lines[0]["revision"]]);
    assert_eq!(lines[1]["timer"]["key"], "1");
    assert_eq!(lines[4]["value"]["task"], HOSTILE);
    assert_eq!(jobs.lines("state export --table free").await[1..3], lines[6..8]);
    let several = jobs.lines("state export --table added --table free --table jobs.added").await;
    assert_eq!(several[1..several.len() - 1], [&lines[2..3], &lines[6..8]].concat());

    let (file, backup) = jobs.backup().await;
    assert_eq!(export(&backup, None).await.lines()[2..8], lines[2..8]);

    // An export that breaks off has no last line, and replaces no file.
    let out = file.with_extension("jsonl");
    std::fs::write(&out, "earlier").unwrap();
    for cut in [&backup[..backup.len() / 2], &backup[..backup.len() - 1]] {
        let ran = export(cut, None).await;
        ran.assert_fails(exit::FAILED, "the file is cut off");
        assert!(ran.lines().iter().all(|line| line.get("complete").is_none()));
        export(cut, Some(&out)).await.assert_fails(exit::FAILED, "the file is cut off");
        assert_eq!(std::fs::read_to_string(&out).unwrap(), "earlier");
    }
    assert_eq!(export(&backup, Some(&out)).await.code, exit::SUCCESS);
    assert_eq!(std::fs::read_to_string(&out).unwrap().lines().count(), lines.len());

    for (options, message) in [
        (format!("--out {}", out.display()), "use --force"),
        (format!("--from {0} --out {0} --force", file.display()), "is the backup itself"),
    ] {
        jobs.run(&format!("state export {options}")).await.assert_fails(exit::USAGE, message);
    }

    // The first job loses its field `attempt`. All other rows follow it. Until the next consistency check, the head of
    // a backup names that field too. So this looks for its CBOR, after the job's task.
    let ran = export(&rewritten(&backup, b"print\x67attempt", b"print\x67attemps"), None).await;
    ran.assert_fails(exit::FAILED, "cannot read 1 of the rows and fields; in `jobs.open`, the stored row (1) is not");
    let damaged = ran.lines();
    assert!(damaged[3]["error"].as_str().unwrap().contains("missing field `attempt`"), "{}", damaged[3]);
    assert_eq!((&damaged[4..8], &damaged[8]["complete"]), (&lines[4..8], &json!(false)));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_one_revision_while_money_moves() {
    const ACCOUNTS: u64 = 20_000;
    let ledger = Example::start("ledger", 3).await;
    ledger.call("ledger.add_tenant", json!({ "tenant": "acme" })).await;
    ledger.call("ledger.open", json!({ "tenant": "acme", "accounts": ACCOUNTS, "cents": 1_000 })).await;
    let is_done = AtomicBool::new(false);
    let transfers = async {
        let client = ledger.client();
        for step in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            // Money moves between the two ends of the table, which an export reads at different times.
            let transfer = json!({ "tenant": "acme", "from": 1 + step % 500, "to": ACCOUNTS - step % 7, "cents": 1 });
            // A busy machine may elect another leader. The sum is the same whether or not a transfer has run.
            if let Err(error) = client.try_call::<_, ()>("ledger.transfer", &transfer).await {
                assert!(matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded), "{error}");
            }
        }
    };
    let exports = async {
        let last_balances = std::cell::RefCell::new(std::collections::BTreeSet::new());
        until(4 * PATIENCE, "exports of three states", async || {
            let lines = ledger.lines("state export --table accounts").await;
            let balances: Vec<u64> = lines.iter().filter_map(|line| line["value"]["cents"].as_u64()).collect();
            assert_eq!((balances.len() as u64, balances.iter().sum()), (ACCOUNTS, ACCOUNTS * 1_000));
            last_balances.borrow_mut().insert(balances[balances.len() - 1]);
            (last_balances.borrow().len() == 3).then_some(())
        })
        .await;
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(transfers, exports);

    let shown = run(binary("ledger"), &["schema", "show", "Ledger"], &[]).await.out;
    assert!(shown.contains("State:\n  The books of the tenants") && shown.contains("cents: integer"), "{shown}");
    let page = reqwest::get(format!("{}/_schema/docs", ledger.machines.url(1))).await.unwrap().text().await.unwrap();
    assert!(page.contains(r#"id="state-Ledger""#) && page.contains("How many accounts were ever opened."));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_shows_its_keys_too() {
    let machines = Machines::bootstrapped(1).await;
    machines.client([1]).try_put("colour", "blue", 0, PATIENCE).await.unwrap();
    let store = async |arguments: &[&str]| {
        let url = machines.url(1);
        run(env!("CARGO_BIN_EXE_traitwire").into(), &[arguments, &["--endpoints", &url]].concat(), &[]).await.lines()
    };
    assert_eq!(store(&["state", "get", "keys", "colour"]).await[0]["value"], "blue");
    let exported = store(&["state", "export"]).await;
    assert!(exported.iter().any(|line| line["key"] == "colour" && line["value"]["version"] == 1), "{exported:?}");
}

/// The store has more keys than one call may walk through.
#[tokio::test(flavor = "multi_thread")]
async fn any_key_of_a_large_store_is_found_and_listed() {
    let machines = Machines::bootstrapped(1).await;
    let url = machines.url(1);
    let store = async |arguments: &[&str], input: &str| {
        let arguments = [arguments, &["--endpoints", &url]].concat();
        let ran = run(env!("CARGO_BIN_EXE_traitwire").into(), &arguments, input.as_bytes()).await;
        assert_eq!(ran.code, exit::SUCCESS, "{ran:?}");
        ran
    };
    let entry = |number: u32| json!({ "key": format!("k{number:06}"), "value": number.to_string() }).to_string();
    let entries: Vec<String> = (0..101_000).map(entry).collect();
    store(&["kv", "import", "-"], &entries.join("\n")).await;

    assert_eq!(store(&["state", "get", "keys", "k100999"], "").await.lines()[0]["value"], "100999");
    let rows = store(&["state", "list", "keys", "--prefix", "k10099"], "").await.lines();
    assert_eq!(rows.len(), 10);
    assert_eq!(rows[9]["key"], "k100999");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_tests_the_whole_value_and_the_reply_has_its_beginning() {
    let jobs = queue(1).await;
    let arguments = json!({ "table": "open", "where": ["task contains xxx", "attempt < 1"], "value_bytes": 20 });
    let page = jobs.call("backup.state.rows", arguments).await;
    assert_eq!(page["scanned"], 3);
    let misspelled = jobs.run("state list open --where attempts>0").await;
    misspelled.assert_fails(exit::SUCCESS, r#"the first one is {"number":1,"task":"print","attempt":1"#);
    assert_eq!(page["rows"].as_array().unwrap().len(), 1, "{page}");
    assert_eq!(page["rows"][0]["cut"].as_str().unwrap().len(), 20, "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_backup_or_export_keeps_the_mode_and_the_link() {
    use std::os::unix::fs::{PermissionsExt, symlink};
    let jobs = Example::start("jobs", 1).await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    let link = directory.path().join("link");
    symlink("file", &link).unwrap();
    // `backup` refuses a link.
    for (command, out) in [("backup", &file), ("state export", &link)] {
        std::fs::write(&file, "").unwrap();
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o640)).unwrap();
        let ran = jobs.run(&format!("{command} --force --out {}", out.display())).await;
        assert_eq!(ran.code, exit::SUCCESS, "{ran:?}");
        let written = std::fs::metadata(&file).unwrap();
        assert!(link.is_symlink() && written.len() > 0, "{command}");
        assert_eq!(written.permissions().mode() & 0o777, 0o640, "{command}");
    }
}
