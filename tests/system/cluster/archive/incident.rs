//! The incident of "Undo a mistake" at a real size, and its three remedies.

use std::collections::BTreeSet;
use std::fs;

use futures_util::future::join_all;
use serde_json::Value;
use traitwire::Code;

use super::{Site, json_lines, stop};
use crate::common::exit;
use crate::common::machines::PATIENCE;
use crate::common::wait::until;

const BAD_CALLS: usize = 5_000;
const GOOD_JOBS: usize = 40;
const WORKERS: usize = 50;
const LEASE_SECONDS: u32 = 2;

fn tasks(kind: &str, count: usize) -> BTreeSet<String> {
    (0..count).map(|number| format!("{kind} {number}")).collect()
}

fn open_tasks(export: &[Value]) -> BTreeSet<String> {
    export.iter().filter_map(|line| line["value"]["task"].as_str()).map(str::to_owned).collect()
}

impl Site {
    async fn add_tasks(&self, tasks: &BTreeSet<String>) {
        let jobs = self.jobs();
        for some in Vec::from_iter(tasks).chunks(WORKERS) {
            join_all(some.iter().map(async |task| jobs.add((*task).clone()).await.unwrap())).await;
        }
    }

    /// Finishes every job with an empty result. One whose lease ends first is taken again.
    async fn work_badly(&self) {
        let jobs = self.jobs();
        let work = async |_| {
            while let Some(job) = jobs.take(LEASE_SECONDS).await.unwrap() {
                drop(jobs.finish(job.number, job.attempt, String::new()).await);
            }
        };
        while jobs.open().await.unwrap() > 0 {
            join_all((0..WORKERS).map(work)).await;
        }
    }

    /// Does good work, which begins once all earlier leases would have ended.
    async fn work_well(&self) {
        let jobs = self.jobs();
        self.add_tasks(&tasks("good", GOOD_JOBS)).await;
        let late = jobs.take(LEASE_SECONDS).await.unwrap().unwrap().number;
        let is_free = async || self.run(&format!("state get free {late}")).await.code == exit::SUCCESS;
        until(PATIENCE, "the end of a lease", async || is_free().await.then_some(())).await;
        while let Some(job) = jobs.take(3_600).await.unwrap() {
            jobs.finish(job.number, job.attempt, "done".to_owned()).await.unwrap();
        }
    }

    async fn assert_finish_is_paused(&self) {
        let refusal = self.run(r#"call jobs.finish {"number":1,"attempt":1,"result":""} --json"#).await;
        let said = refusal.out + &refusal.error;
        assert!(said.contains(Code::FailedPrecondition.as_str()) && said.contains("empty-results"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_remedy_for_five_thousand_bad_calls_ends_as_the_guide_says() {
    let mut site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    let spoilt = tasks("spoilt", BAD_CALLS);
    site.add_tasks(&spoilt).await;
    site.work_badly().await;
    site.work_well().await;
    site.out("method pause jobs.finish --reason empty-results").await;
    stop(archiver).await;
    let mut bad = site.lines("log archive --method jobs.finish").await;
    bad.retain(|call| call["arguments"]["result"] == "" && call["outcome"] == "ok");
    assert_eq!(bad.len(), BAD_CALLS);
    fs::write(site.path("bad.jsonl"), bad.iter().map(|call| call.to_string() + "\n").collect::<String>()).unwrap();
    let before = bad[0]["revision"].as_u64().unwrap() - 1;

    // The repair in place keeps the good work.
    let lost = open_tasks(&site.data(&format!("--backup archive --until {before} --table open")).await);
    site.add_tasks(&lost).await;
    assert_eq!(open_tasks(&site.data("--table open").await), spoilt);

    // A restore to the moment before has neither the bad work nor the good, and keeps the later pause.
    site.out(&format!("restore archive --until {before} --data early")).await;
    site.replace_data("early").await;
    assert_eq!(open_tasks(&site.data("--table open").await), spoilt);
    assert_eq!(site.out("state get added").await, format!("{BAD_CALLS}\n"));
    site.assert_finish_is_paused().await;

    // In a rerun, the good worker takes the spoilt jobs, and cannot finish its own.
    let refusal = format!("fail in this rerun: {}", count_failures(&site).await);
    site.assert_fails("restore archive --rerun --skip bad.jsonl --data again", exit::FAILED, &[&refusal]).await;
    assert!(!site.path("rerun-changes.jsonl").exists());
    let preview = site.data("--backup archive --rerun --skip bad.jsonl --table open").await;
    site.out("restore archive --rerun --skip bad.jsonl --accept-failures --data again").await;
    site.replace_data("again").await;
    assert_eq!(open_tasks(&site.data("--table open").await), open_tasks(&preview));
    assert_eq!(open_tasks(&preview), &spoilt | &tasks("good", GOOD_JOBS));
    site.assert_finish_is_paused().await;
}

/// Runs the preview, which must fail as the restore will.
async fn count_failures(site: &Site) -> usize {
    let preview = site.run("log archive --rerun --skip bad.jsonl").await;
    assert!(preview.code == exit::FAILED && preview.error.contains("--accept-failures"), "{}", preview.error);
    let lines = json_lines(&preview.out);
    let count = |change: &str| lines.iter().filter(|line| line["change"] == change).count();
    assert_eq!(count("skipped"), BAD_CALLS);
    assert!(count("timer_new") >= BAD_CALLS && count("fails") >= GOOD_JOBS, "{}", preview.error);
    count("fails")
}
