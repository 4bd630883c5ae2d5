//! The list of a rerun has exactly the calls that go differently, by a model of the ledger and in single cases.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{Site, stop};

const ACCOUNTS: u64 = 200;
const CENTS: u64 = 100;
const TRANSFERS: usize = 2_000;

/// The balances by account.
type Books = BTreeMap<u64, u64>;

/// Moves the money of a call if there is enough. Returns the two rows as it has found them.
fn transfer(books: &mut Books, call: &Value) -> Option<[u64; 2]> {
    let [from, to, cents] = ["from", "to", "cents"].map(|name| call["arguments"][name].as_u64().unwrap());
    let found = [books[&from], books[&to]];
    books.insert(from, found[0].checked_sub(cents)?);
    books.insert(to, found[1] + cents);
    Some(found)
}

/// The change of each call that goes differently, and the books at the end.
fn model(books: &Books, calls: &[Value], skipped: &BTreeSet<u64>, runs_refused: bool) -> (Vec<Value>, Books) {
    let mut original = books.clone();
    let mut new = books.clone();
    let mut changes = Vec::new();
    for call in calls {
        let revision = call["revision"].as_u64().unwrap();
        let before = transfer(&mut original, call);
        let change = if skipped.contains(&revision) {
            "skipped"
        } else if before.is_none() && !runs_refused {
            continue;
        } else {
            match (before, transfer(&mut new, call)) {
                (before, after) if before == after => continue,
                (Some(_), None) => "fails",
                (None, _) => "succeeds",
                (Some(_), Some(_)) => "other_values",
            }
        };
        changes.push(json!([revision, change]));
    }
    (changes, new)
}

async fn make_transfers(site: &Site, first: u64, random: &mut fastrand::Rng) {
    let http = reqwest::Client::new();
    let url = format!("{}/ledger.transfer", site.machines.url(1));
    let mut bodies = Vec::new();
    for _ in 0..TRANSFERS {
        let from = random.u64(..ACCOUNTS);
        let to = (from + random.u64(1..ACCOUNTS)) % ACCOUNTS;
        bodies.push(json!({ "tenant": "t", "from": first + from, "to": first + to, "cents": random.u64(1..CENTS) }));
    }
    for some in bodies.chunks(20) {
        join_all(some.iter().map(async |body| http.post(&url).json(body).send().await.unwrap())).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_more_in_a_table_lists_no_later_call_and_a_timer_that_is_left_is_counted() {
    let site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    let jobs = site.jobs();
    jobs.add("first".to_owned()).await.unwrap();
    let job = jobs.take(86_400).await.unwrap().unwrap();
    jobs.finish(job.number, job.attempt, String::new()).await.unwrap();
    jobs.add("second".to_owned()).await.unwrap();
    stop(archiver).await;
    fs::write(site.path("skip"), site.out("log archive --method jobs.finish").await).unwrap();
    let preview = site.run("log archive --rerun --skip skip").await;
    assert_eq!(preview.out.lines().count(), 1, "{preview:?}");
    assert!(preview.error.contains("timers of jobs.give_back that are left at the end: 1, and not 0"), "{preview:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_that_only_the_rerun_has_recurs_between_the_entries_of_a_quiet_log() {
    let site = Site::start_example("notes", 1, &[]).await;
    let archiver = site.follow().await;
    site.out(r#"call notes.field {"text":"bad"}"#).await;
    site.out(r#"call notes.repeat {"times":50}"#).await;
    // The runs take half of this in log time.
    tokio::time::sleep(Duration::from_millis(500)).await;
    site.out(r#"call notes.keep {"text":"later"}"#).await;
    stop(archiver).await;
    fs::write(site.path("skip"), site.out("log archive --method notes.field").await).unwrap();
    assert_eq!(site.lines("log archive --rerun --skip skip --method notes.tick").await.len(), 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_that_only_the_rerun_has_stays_as_failed_if_it_panics() {
    let site = Site::start_example("notes", 1, &[]).await;
    let archiver = site.follow().await;
    site.out(r#"call notes.field {"text":"bad"}"#).await;
    site.out(r#"call notes.repeat {"times":1001}"#).await;
    // The timer is due after 5 ms.
    tokio::time::sleep(Duration::from_millis(50)).await;
    site.out(r#"call notes.keep {"text":"later"}"#).await;
    stop(archiver).await;
    fs::write(site.path("skip"), site.out("log archive --method notes.field").await).unwrap();
    let failed = site.lines("state timers --failed --backup archive --rerun --skip skip").await;
    assert!(failed.len() == 1 && failed[0]["method"] == "notes.tick", "{failed:?}");
    assert_eq!(site.data("--backup archive --rerun --skip skip --table rows").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_is_listed_if_and_only_if_it_ends_or_writes_differently() {
    let site = Site::start_example("ledger", 1, &[]).await;
    let archiver = site.follow().await;
    site.out(r#"call ledger.add_tenant {"tenant":"t"}"#).await;
    let open = format!(r#"call ledger.open {{"tenant":"t","accounts":{ACCOUNTS},"cents":{CENTS}}}"#);
    let first: u64 = site.out(&open).await.trim().parse().unwrap();
    let books: Books = (first..first + ACCOUNTS).map(|account| (account, CENTS)).collect();
    let mut random = fastrand::Rng::with_seed(1);
    make_transfers(&site, first, &mut random).await;
    stop(archiver).await;
    let calls = site.lines("log archive --method ledger.transfer").await;
    assert_eq!(calls.len(), TRANSFERS);
    assert_eq!(site.out("log archive --rerun").await, "");

    for (skipped_count, option) in [(1, ""), (3, " --run-refused"), (30, ""), (300, " --run-refused"), (1_000, "")] {
        let revision = |_| calls[random.usize(..calls.len())]["revision"].as_u64().unwrap();
        let skipped: BTreeSet<_> = (0..skipped_count).map(revision).collect();
        fs::write(site.path("skip"), skipped.iter().map(|it| it.to_string() + "\n").collect::<String>()).unwrap();
        let (changes, new_books) = model(&books, &calls, &skipped, !option.is_empty());

        let rerun = format!("archive --rerun --skip skip --accept-failures{option}");
        let listed = site.lines(&format!("log {rerun}")).await;
        assert_eq!(Vec::from_iter(listed.iter().map(|line| json!([line["revision"], line["change"]]))), changes);
        let rows = site.data(&format!("--backup {rerun} --table accounts")).await;
        let balances = rows.iter().map(|row| row["value"]["cents"].as_u64().unwrap());
        assert!(balances.eq(new_books.into_values()), "{skipped_count} skipped");
    }
}
