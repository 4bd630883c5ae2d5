//! An archive gives the state of any moment, and runs history again.

use std::fs;

use serde_json::{Value, json};

use super::Site;
use crate::common::exit;
use crate::common::machines::PATIENCE;
use crate::common::wait::until;

async fn wait_until_given_back(site: &Site, number: u64) {
    let is_free = async || site.run(&format!("state get free {number}")).await.code == exit::SUCCESS;
    until(PATIENCE, "a job that is free again", async || is_free().await.then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_moment_has_the_state_that_the_cluster_had_and_a_plain_rerun_changes_nothing() {
    let site = Site::start(1, &[]).await;
    let _archiver = site.follow().await;
    let jobs = site.jobs();
    let mut moments = Vec::new();
    for task in ["first", "second \u{1b}[2J", "third"] {
        jobs.add(task.to_owned()).await.unwrap();
        let job = jobs.take(0).await.unwrap().unwrap();
        wait_until_given_back(&site, job.number).await;
        jobs.take(86_400).await.unwrap();
        moments.push((site.archived().await, site.data("").await));
    }
    for (revision, data) in &moments {
        assert_eq!(&site.data(&format!("--from archive --until {revision}")).await, data, "revision {revision}");
    }

    let calls = site.lines("log archive").await;
    let methods: Vec<_> = calls.iter().map(|call| call["method"].as_str().unwrap()).collect();
    assert_eq!(methods, ["jobs.add", "jobs.take", "jobs.give_back", "jobs.take"].repeat(3));
    assert!(!site.out("log archive").await.contains('\u{1b}'), "logged text must stay text");
    let live = site.lines("log --method jobs.add").await;
    assert_eq!([&live[1]["revision"], &live[1]["date"]], [&calls[4]["revision"], &calls[4]["date"]]);

    let (revision, data) = &moments[0];
    let date = calls[3]["date"].as_str().unwrap();
    assert_eq!(site.out(&format!("state get added --backup archive --until {date}")).await, "1\n");
    assert_eq!(site.lines(&format!("state list open --backup archive --until {revision}")).await.len(), 1);
    site.out(&format!("restore archive --until {revision} --data early")).await;
    assert_eq!(&site.data_of_restored("early").await, data);

    site.out("restore archive --rerun --data again").await;
    assert_eq!(site.data_of_restored("again").await, moments[2].1);
    assert_eq!(fs::read_to_string(site.path("rerun-changes.jsonl")).unwrap(), "");
    site.assert_fails("restore archive --rerun --data other", exit::USAGE, &["rerun-changes.jsonl already exists"])
        .await;
    let replayed = &site.lines("replay archive --json").await[0];
    assert!(replayed["calls"] == 12 && replayed["checks"].as_u64() >= Some(2), "{replayed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rerun_leaves_out_a_call_with_its_retries_and_lists_each_reply_that_changes() {
    let site = Site::start(1, &[]).await;
    let _archiver = site.follow().await;
    site.out(r#"call jobs.add {"task":"good"}"#).await;
    for _ in 0..2 {
        site.out(r#"call jobs.add {"task":"bad"} --idempotency-key once"#).await;
    }
    site.add_archived("later").await;
    let calls = site.lines("log archive").await;
    let bad = calls.iter().find(|call| call["arguments"]["task"] == "bad").unwrap();
    fs::write(site.path("bad.jsonl"), format!("{bad}\n")).unwrap();

    site.assert_fails(
        &format!("log archive --rerun --upgrade-at {}", bad["revision"]),
        exit::FAILED,
        &["no newer version"],
    )
    .await;
    let preview = site.lines("log archive --rerun --skip bad.jsonl").await;
    let summary = |line: &Value| json!([line["arguments"]["task"], line["reply"], line["rerun"]]);
    let expected = [json!(["bad", 2, { "outcome": "skipped" }]), json!(["later", 3, { "outcome": "ok", "reply": 2 }])];
    assert_eq!(preview.iter().map(summary).collect::<Vec<_>>(), expected);
    site.out("restore archive --rerun --skip bad.jsonl --data restored").await;
    assert_eq!(super::json_lines(&fs::read_to_string(site.path("rerun-changes.jsonl")).unwrap()), preview);
    let data = site.data_of_restored("restored").await;
    let tasks: Vec<_> = data.iter().filter_map(|line| line["value"]["task"].as_str()).collect();
    assert_eq!(tasks, ["good", "later"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_missing_or_foreign_file_and_a_moment_outside_name_the_nearest_one() {
    let site = Site::start(1, &[]).await;
    let mut archiver = site.follow().await;
    site.assert_fails("replay archive", exit::FAILED, &["nothing could be compared"]).await;
    let first = site.add_archived("first").await;
    let second = site.add_archived("second").await;
    site.add_archived("third").await;
    archiver.kill().await;
    site.out("backup verify archive").await;
    for moment in ["2001-01-01T00:00Z", "2999-01-01T00:00Z", "999999"] {
        let restore = format!("restore archive --until {moment} --data restored");
        site.assert_fails(&restore, exit::FAILED, &["The nearest moment is revision"]).await;
    }
    site.assert_fails("restore archive --until 01/02/2030 --data restored", exit::USAGE, &["could be misread"]).await;

    let mut files: Vec<_> =
        fs::read_dir(site.path("archive/log")).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let last_entry = |path: &std::path::Path| path.file_stem()?.to_str()?.rsplit('-').next()?.parse::<u64>().ok();
    let file = files.iter().find(|path| last_entry(path) >= Some(second)).unwrap();
    let mut damaged = fs::read(file).unwrap();
    *damaged.last_mut().unwrap() ^= 1;
    for (content, reason, verify_code) in [
        (Some(damaged), "is damaged", exit::FAILED),
        (Some(fs::read(&files[0]).unwrap()), "other entries than its name says", exit::FAILED),
        (None, "are missing", 3),
    ] {
        match content {
            Some(content) => fs::write(file, content).unwrap(),
            None => fs::remove_file(file).unwrap(),
        }
        site.assert_fails("backup verify archive", verify_code, &[]).await;
        site.assert_fails("restore archive --data restored", exit::FAILED, &[reason, "The nearest moment is"]).await;
        site.assert_fails("serve --listen 127.0.0.1:0 --data restored", exit::FAILED, &["has not finished"]).await;
        assert_eq!(site.out(&format!("state get added --backup archive --until {first}")).await, "1\n");
    }
}
