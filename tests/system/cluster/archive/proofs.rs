//! What the archiver's exit code, `status` and a restore claim is true, or they refuse. The simulator has far more
//! cases.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use traitwire_raft::backup::{Reader, Writer};

use super::{Site, stop};
use crate::alerts::gauge;
use crate::common::credentials::Credentials;
use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE, Program, copy_directory};
use crate::common::wait::until;

impl Site {
    async fn add_jobs(&self, count: usize) {
        let jobs = self.jobs();
        for number in 0..count {
            jobs.add(format!("task {number}")).await.unwrap();
        }
    }

    /// How many jobs the last moment of the archive has. `options` begin with a space.
    async fn archived_jobs(&self, options: &str) -> usize {
        self.out(&format!("state get added --backup archive{options}")).await.trim().parse().unwrap()
    }

    async fn wait_for_status(&self, part: &str) {
        until(2 * PATIENCE, part, async || self.run("status").await.error.contains(part).then_some(())).await;
    }

    async fn copy_data(&mut self, to: &str) {
        self.machines.kill(1).await;
        copy_directory(&self.machines.data(1), &self.path(to));
        self.machines.start(1, &[]).await;
        self.machines.settled().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archiver_whose_source_has_frozen_fetches_the_last_calls_elsewhere_before_it_exits() {
    let site = Site::start(3, &[]).await;
    let mut archiver = site.start_archiver();
    let following = archiver.logged(&["following cluster"]).await;
    let source = site.machines.ids().into_iter().find(|id| following.contains(&site.machines.url(*id))).unwrap();
    archiver.logged(&["saved revision"]).await;
    site.add_jobs(10).await;
    site.machines.process(source).signal("STOP").await;
    site.add_jobs(30).await;
    stop(archiver).await;
    assert_eq!(site.archived_jobs("").await, 40);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_returns_to_a_copy_of_its_disk_begins_a_fork() {
    let mut site = Site::start(1, &[]).await;
    let mut archiver = site.follow().await;
    site.add_jobs(5).await;
    site.copy_data("copy").await;
    site.add_jobs(20).await;
    site.archived().await;
    site.replace_data("copy").await;
    archiver.logged(&["the cluster has gone back", "fork-1"]).await;
    archiver.logged(&["saved revision", "fork-1"]).await;
    site.assert_fails("restore archive --data restored", exit::FAILED, &["--from-fork 0", "--from-fork 1"]).await;

    site.add_jobs(5).await;
    site.out("backup --out archive --keep 7d").await;
    site.add_jobs(45).await;
    let has_alert = async || gauge(&site.machines.url(1), "last_archive_fork_time_seconds").await > 0.0;
    until(PATIENCE, "a report of the fork", async || has_alert().await.then_some(())).await;
    stop(archiver).await;
    assert_eq!([site.archived_jobs("").await, site.archived_jobs(" --from-fork 0").await], [55, 25]);
    site.out("backup verify archive").await;
    assert!(site.run("log archive --until 999999").await.error.contains("ends before --until"));

    copy_directory(&site.path("archive"), &site.path("rotten"));
    fs::write(last_file(&site.path("rotten/log"), "log"), "lost").unwrap();
    assert_eq!(site.run("backup verify rotten").await.code, exit::FAILED);
    site.out("backup verify rotten --from-fork 1").await;

    // The backup of the fork has a revision that the log of the history before has too.
    copy_directory(&site.path("archive"), &site.path("mixed"));
    let backup = last_file(&site.path("archive/fork-1"), "backup");
    fs::copy(&backup, site.path("mixed").join(backup.file_name().unwrap())).unwrap();
    for line in ["backup verify mixed --from-fork 0", "restore mixed --from-fork 0 --rerun --data restored"] {
        let ran = site.run(line).await;
        assert!(ran.code == exit::FAILED && (ran.out + &ran.error).contains("two histories"), "{line}");
    }
    fs::remove_file(last_file(&site.path("archive/log"), "log")).unwrap();
    site.assert_fails("restore archive --from-fork 0 --data restored", exit::FAILED, &["are missing"]).await;

    site.out("backup verify archive/fork-1").await;
    site.assert_fails("log archive/fork-1 --from-fork 0", exit::USAGE, &["is fork 1"]).await;
    fs::remove_file(last_file(&site.path("archive/fork-1/log"), "log")).unwrap();
    site.assert_fails("restore archive/fork-1 --data restored", exit::FAILED, &["are missing"]).await;
}

fn last_file(directory: &Path, extension: &str) -> PathBuf {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|own| own == extension)).max().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_keeps_what_a_quorum_has_lost_does_not_pass_for_the_cluster() {
    let mut site = Site::start(3, &[]).await;
    site.machines.kill_all().await;
    for id in [1, 2] {
        copy_directory(&site.machines.data(id), &site.path(&format!("copy-{id}")));
    }
    site.machines.start_all(&[]).await;
    site.machines.settled().await;
    site.add_jobs(200).await;
    site.machines.settled().await;

    site.machines.kill_all().await;
    for id in [1, 2] {
        site.machines.wipe(id);
        copy_directory(&site.path(&format!("copy-{id}")), &site.machines.data(id));
    }
    site.machines.start_together(&[1, 2], |_| Vec::new()).await;
    site.add_jobs(5).await;
    site.machines.start(3, &[]).await;
    // The leader is first behind the third node, and then ahead of it.
    for (job_count, file) in [(0, "behind.backup"), (230, "ahead.backup")] {
        site.add_jobs(job_count).await;
        // If the elections have given other terms than before, Raft finds the conflict, and either log may win.
        let backup = site.run(&format!("backup --out {file} --timeout 5 --endpoints {}", site.machines.url(3))).await;
        if backup.code == exit::SUCCESS {
            let of_first = site.out(&format!("state get added --endpoints {}", site.machines.url(1))).await;
            assert_eq!(site.out(&format!("state get added --backup {file}")).await, of_first);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fork_keeps_its_alert_through_a_kill_and_gives_its_pauses_to_the_history_before() {
    let mut site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    site.copy_data("copy").await;
    site.add_jobs(20).await;
    site.archived().await;
    site.replace_data("copy").await;
    let names_fork = || fs::read_to_string(site.path("archive/archive.json")).unwrap().contains(r#""fork":1"#);
    until(PATIENCE, "the record of the fork", async || names_fork().then_some(())).await;
    archiver.signal("KILL").await;
    assert!(gauge(&site.machines.url(1), "last_archive_fork_time_seconds").await > 0.0);

    let mut archiver = site.start_archiver();
    archiver.logged(&["following cluster"]).await;
    site.out("method pause jobs.add").await;
    stop(archiver).await;
    let restored = site.run("restore archive --from-fork 0 --data restored").await;
    assert!(restored.code == exit::SUCCESS && restored.error.contains("`jobs.add` is paused"), "{restored:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_beyond_the_log_is_not_joined_to_the_log_of_another_history() {
    let mut site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    site.add_jobs(5).await;
    stop(archiver).await;
    site.copy_data("copy").await;
    site.add_jobs(20).await;
    site.out("backup --out archive --keep 7d").await;
    site.replace_data("copy").await;
    site.add_jobs(90).await;

    let mut archiver = site.start_archiver();
    archiver.logged(&["the cluster has gone back", "fork-1"]).await;
    archiver.logged(&["saved revision", "fork-1"]).await;
    stop(archiver).await;
    assert_eq!([site.archived_jobs(" --from-fork 0").await, site.archived_jobs(" --from-fork 1").await], [25, 95]);
}

/// Archives 25 jobs, keeps a copy of the node after the first 5, and deletes the log files of the others.
async fn site_whose_last_files_are_gone() -> Site {
    let mut site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    site.add_jobs(5).await;
    stop(archiver).await;
    site.copy_data("copy").await;
    let last_kept = last_file(&site.path("archive/log"), "log");
    let mut archiver = site.start_archiver();
    archiver.logged(&["following cluster"]).await;
    site.add_jobs(20).await;
    stop(archiver).await;
    while last_file(&site.path("archive/log"), "log") > last_kept {
        fs::remove_file(last_file(&site.path("archive/log"), "log")).unwrap();
    }
    site.assert_fails("restore archive --data restored", exit::FAILED, &["are missing"]).await;
    site
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_are_gone_are_not_replaced_by_the_log_of_another_history() {
    let mut site = site_whose_last_files_are_gone().await;
    site.replace_data("copy").await;
    site.add_jobs(90).await;
    let mut archiver = site.start_archiver();
    archiver.logged(&["the cluster has gone back", "fork-1"]).await;
    archiver.logged(&["saved revision", "fork-1"]).await;
    stop(archiver).await;
    site.assert_fails("restore archive --from-fork 0 --data restored", exit::FAILED, &["are missing"]).await;
    assert_eq!(site.archived_jobs(" --from-fork 1").await, 95);
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_are_gone_are_fetched_again_from_their_own_history() {
    let site = site_whose_last_files_are_gone().await;
    stop(site.follow().await).await;
    let report = site.verify().await.unwrap();
    assert_eq!(report["spans"].as_array().unwrap().len(), 1, "{report}");
    assert!(!site.path("archive/fork-1").exists());
    assert_eq!(site.archived_jobs("").await, 25);
}

#[tokio::test(flavor = "multi_thread")]
async fn names_that_mean_nothing_get_a_warning() {
    let site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    site.add_jobs(5).await;
    site.out("backup --out archive --keep 7d").await;
    site.add_jobs(5).await;
    stop(archiver).await;

    let listed = site.run("log archive --method jobs.add --method jobs.tkae").await;
    assert!(listed.out.lines().count() == 10 && listed.error.contains("has no method `jobs.tkae`"), "{listed:?}");

    let backup = last_file(&site.path("archive"), "backup");
    let line = format!("state get added --backup archive --until {}", backup.file_name().unwrap().display());
    assert!(!site.run(&line).await.error.contains("read as a time"));
    fs::write(backup, "lost").unwrap();
    assert!(site.run(&line).await.error.contains("read as a time"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_told_from_one_of_another_history_with_the_same_term_and_log_time() {
    let site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    site.add_jobs(5).await;
    site.out("backup --out archive --keep 7d").await;
    site.add_jobs(5).await;
    stop(archiver).await;
    site.out("backup verify archive").await;

    change_last_nonce(&last_file(&site.path("archive"), "backup"));
    for line in ["backup verify archive", "restore archive --data restored"] {
        let ran = site.run(line).await;
        assert!(ran.code == exit::FAILED && (ran.out + &ran.error).contains("two histories"), "{line}");
    }

    fs::create_dir(site.path("series")).unwrap();
    site.out("backup --out series --keep 7").await;
    site.out("backup --out series --keep 7").await;
    assert!(!site.path("series/fork-1").exists());
    change_last_nonce(&last_file(&site.path("series"), "backup"));
    assert!(site.run("backup --out series --keep 7").await.error.contains("the cluster has gone back"));
}

/// Makes a backup look like one of a cluster that had another last entry, at the same time.
fn change_last_nonce(path: &Path) {
    let mut reader = Reader::open(fs::File::open(path).unwrap()).unwrap();
    let mut state = Vec::new();
    reader.read_to_end(&mut state).unwrap();
    let nonce = regex::bytes::Regex::new(r#""last_nonce":\{"index":\d+,"value":\d+"#).unwrap();
    let place = nonce.find(&state).unwrap().end() - 1;
    state[place] = if state[place] == b'0' { b'1' } else { b'0' };
    let mut writer = Writer::new(Vec::new(), reader.header()).unwrap();
    writer.write(&state).unwrap();
    fs::write(path, writer.finish().unwrap().0).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_finds_the_last_pause_behind_a_file_that_is_gone() {
    let site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    let first = site.add_archived("first").await;
    site.add_archived("second").await;
    let files = fs::read_dir(site.path("archive/log")).unwrap().map(|it| it.unwrap().path());
    let newest = files.filter(|path| path.extension().is_some()).max().unwrap();
    site.add_archived("third").await;
    site.out("method pause jobs.add").await;
    stop(archiver).await;
    fs::remove_file(newest).unwrap();
    let restored = site.run(&format!("restore archive --until {first} --data restored")).await;
    assert!(restored.code == exit::SUCCESS && restored.error.contains("`jobs.add` is paused"), "{restored:?}");
    assert!(restored.error.contains("may lack the last pauses"), "{restored:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_has_collected_the_log_files_of_two_histories_is_refused() {
    let mut site = Site::start(1, &[]).await;
    stop(site.follow().await).await;
    site.copy_data("copy").await;
    copy_directory(&site.path("archive"), &site.path("earlier"));
    let mut archiver = site.start_archiver();
    archiver.logged(&["following cluster"]).await;
    site.add_jobs(30).await;
    // A restore of the last moment then reads no log, and a rerun begins before this backup.
    site.out("backup --out archive --keep 7d").await;
    stop(archiver).await;

    fs::rename(site.path("archive"), site.path("mixed")).unwrap();
    fs::rename(site.path("earlier"), site.path("archive")).unwrap();
    site.replace_data("copy").await;
    let mut archiver = site.start_archiver();
    archiver.logged(&["following cluster"]).await;
    site.add_jobs(5).await;
    stop(archiver).await;
    for file in fs::read_dir(site.path("archive/log")).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), site.path("mixed/log").join(file.file_name())).unwrap();
    }
    for line in [
        "backup verify mixed",
        "restore mixed --data restored",
        "state export --backup mixed --rerun",
        "log mixed",
        "replay mixed",
    ] {
        let ran = site.run(line).await;
        assert!(ran.code == exit::FAILED && (ran.out + &ran.error).contains("two histories"), "{line}");
    }

    let mut archiver = site.start_archiver();
    archiver.logged(&["following cluster"]).await;
    for file in fs::read_dir(site.path("mixed/log")).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), site.path("archive/log").join(file.file_name())).unwrap();
    }
    site.wait_for_status("two histories").await;
    archiver.signal("TERM").await;
    assert_eq!(archiver.exited().await.code(), Some(exit::FAILED));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_series_notices_a_cluster_that_has_gone_back_and_passed_its_last_backup() {
    let mut site = Site::start(1, &[]).await;
    site.copy_data("copy").await;
    site.add_jobs(20).await;
    site.out("backup --out archive --keep 1").await;
    site.replace_data("copy").await;
    site.add_jobs(90).await;

    let backup = site.run("backup --out archive --keep 1").await;
    assert!(backup.code == exit::SUCCESS && backup.error.contains("the cluster has gone back"), "{backup:?}");
    assert_eq!([site.archived_jobs(" --from-fork 0").await, site.archived_jobs(" --from-fork 1").await], [20, 90]);
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_another_history_is_not_overlooked() {
    let mut site = Site::start(1, &[]).await;
    site.copy_data("copy").await;
    site.add_jobs(20).await;
    site.out("backup --out archive --keep 7").await;
    site.replace_data("copy").await;
    site.out("backup --out archive --keep 7").await;

    fs::write(last_file(&site.path("archive/fork-1"), "backup"), "").unwrap();
    for line in ["backup verify archive", "restore archive --data restored"] {
        site.assert_fails(line, exit::FAILED, &["fork-1"]).await;
    }
    assert_eq!(site.archived_jobs(" --from-fork 0").await, 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_backup_does_not_give_its_date_to_the_calls_after_it() {
    let site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    site.out("backup --out archive --keep 7d").await;
    let damaged = last_file(&site.path("archive"), "backup");
    site.add_jobs(5).await;
    let date = site.lines("log").await.last().unwrap()["date"].as_str().unwrap().to_owned();
    until(PATIENCE, "a call with a later date", async || {
        site.add_jobs(1).await;
        (site.lines("log").await.last().unwrap()["date"] != date).then_some(())
    })
    .await;
    site.out("backup --out archive --keep 7d").await;
    stop(archiver).await;
    let restored = site.archived_jobs(&format!(" --until {date}")).await;
    let listed = site.lines(&format!("log archive --until {date}")).await.len();
    assert!(restored == listed && restored < site.archived_jobs("").await);

    let bytes = fs::read(&damaged).unwrap();
    fs::write(&damaged, &bytes[..bytes.len() - 100]).unwrap();
    assert_eq!(site.archived_jobs(&format!(" --until {date}")).await, restored);
    assert_eq!(site.lines(&format!("log archive --until {date}")).await.len(), listed);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archiver_that_hears_two_clusters_fails_whichever_it_has_followed() {
    let mut site = Site::start(1, &[]).await;
    let other = Machines::bootstrapped(1).await;
    site.variables.push(("JOBS_ENDPOINTS", [site.machines.url(1), other.url(1)].join(",")));
    let mut archiver = site.start_archiver();
    archiver.logged(&["saved revision"]).await;
    archiver.signal("TERM").await;
    assert_eq!(archiver.exited().await.code(), Some(exit::FAILED));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archiver_that_hears_two_copies_of_its_cluster_vouches_for_neither() {
    let mut site = Site::start(1, &[]).await;
    // A copy that can reach its original refuses to start.
    site.machines.kill(1).await;
    let mut copy = Site::beside(Machines::with_program(1, Program::Example("jobs")).await);
    copy_directory(&site.machines.data(1), &copy.machines.data(1));
    copy.machines.start(1, &[]).await;
    copy.add_jobs(500).await;
    site.machines.start(1, &[]).await;

    let urls = [site.machines.url(1), copy.machines.url(1)];
    site.variables.push(("JOBS_ENDPOINTS", urls.join(",")));
    let mut archiver = site.start_archiver();
    copy.wait_for_status("two copies of the cluster").await;
    archiver.signal("TERM").await;
    assert_eq!(archiver.exited().await.code(), Some(exit::FAILED));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_beyond_the_log_of_its_own_history_is_joined_to_it() {
    let site = Site::start(1, &[]).await;
    stop(site.follow().await).await;
    site.add_jobs(20).await;
    site.out("backup --out archive --keep 7d").await;
    site.add_jobs(5).await;
    stop(site.follow().await).await;
    assert_eq!(site.lines("log archive").await.len(), 25);
    assert!(!site.path("archive/fork-1").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_after_the_first_backup_and_a_backup_without_a_header_are_named() {
    let site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    site.add_archived("first").await;
    stop(archiver).await;
    let first_files = Vec::from_iter(fs::read_dir(site.path("archive/log")).unwrap().map(|file| file.unwrap().path()));
    let archiver = site.start_archiver();
    site.add_archived("second").await;
    site.out("backup --out archive --keep 7d").await;
    let name = last_file(&site.path("archive"), "backup").file_name().unwrap().to_str().unwrap().to_owned();
    // The first check after a backup compares no replies.
    until(2 * PATIENCE, "a replay that compares", async || {
        site.add_archived("later").await;
        (site.run(&format!("replay archive --since {}", u32::MAX)).await.code == exit::SUCCESS).then_some(())
    })
    .await;
    stop(archiver).await;
    assert_eq!(site.archived_jobs(&format!(" --until {name}")).await, 2);

    assert!(site.run("replay archive --since 1").await.error.contains("warning: no backup comes before --since"));

    first_files.iter().for_each(|file| fs::remove_file(file).unwrap());
    assert!(site.run("replay archive").await.error.contains("revisions have not run"));
    assert!(site.run("log archive").await.error.contains("warning: the log of the archive begins after"));
    fs::write(site.path("archive/2001-01-01T000000.000Z.backup"), "").unwrap();
    assert!(site.run("restore archive --data restored").await.error.contains("2001-01-01T000000.000Z.backup"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_claims_no_revision_that_only_a_backup_has() {
    let site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    until(2 * PATIENCE, "a replay that compares", async || {
        site.add_archived("a call").await;
        (site.run("replay archive").await.code == exit::SUCCESS).then_some(())
    })
    .await;
    stop(archiver).await;
    let log_end = site.lines("replay archive --json").await[0]["revision"].clone();
    site.add_jobs(5).await;
    site.out("backup --out archive --keep 7d").await;
    assert_eq!(site.lines("replay archive --json").await[0]["revision"], log_end);
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_before_the_first_backup_do_not_spoil_a_list_by_time() {
    let site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    site.add_jobs(3).await;
    let first_backup = last_file(&site.path("archive"), "backup");
    site.out("backup --out archive --keep 7d").await;
    site.add_jobs(2).await;
    stop(archiver).await;
    // Pruning leaves the log file that reaches past the oldest backup.
    fs::remove_file(first_backup).unwrap();
    let listed = site.run("log archive --since 2001-01-01T00:00Z").await;
    assert_eq!((listed.code, listed.out.lines().count()), (exit::SUCCESS, 2), "{listed:?}");
    assert!(listed.error.contains("For earlier calls, give revisions"), "{listed:?}");
    assert!(site.run("log archive").await.error.contains("so have no outcomes and no timers"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archiver_fails_if_another_cluster_has_come_between_its_last_call_and_the_signal() {
    let mut site = Site::start(1, &[]).await;
    let mut archiver = site.follow().await;
    site.add_archived("first").await;
    archiver.signal("STOP").await;
    site.machines.kill(1).await;
    site.machines.wipe(1);
    site.machines.start(1, &[]).await;
    site.machines.settled().await;
    archiver.signal("TERM").await;
    archiver.signal("CONT").await;
    assert_eq!(archiver.exited().await.code(), Some(exit::FAILED));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archiver_that_stops_after_its_cluster_still_records_where_its_files_end() {
    let mut site = Site::start(1, &[]).await;
    let mut archiver = site.follow().await;
    site.add_archived("first").await;
    site.machines.kill(1).await;
    archiver.signal("TERM").await;
    assert_eq!(archiver.exited().await.code(), Some(exit::FAILED));
    let last_file = fs::read_dir(site.path("archive/log")).unwrap().map(|entry| entry.unwrap().path()).max();
    fs::remove_file(last_file.unwrap()).unwrap();
    site.assert_fails("restore archive --data restored", exit::FAILED, &["are missing"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archiver_records_a_file_of_its_own_that_is_gone_when_it_stops() {
    let mut site = Site::start(1, &[]).await;
    let mut archiver = site.follow().await;
    site.add_archived("first").await;
    site.add_archived("second").await;
    site.machines.kill(1).await;
    // It has written its last file by then.
    archiver.logged(&["trying again"]).await;
    fs::remove_file(last_file(&site.path("archive/log"), "log")).unwrap();
    archiver.signal("TERM").await;
    assert_eq!(archiver.exited().await.code(), Some(exit::FAILED));
    site.assert_fails("restore archive --data restored", exit::FAILED, &["are missing"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_does_not_claim_the_time_since_the_moment_that_it_came_from() {
    let mut site = Site::start(1, &[]).await;
    let archiver = site.follow().await;
    let first = site.add_archived("first").await;
    let since = site.lines("log").await.pop().unwrap()["date"].as_str().unwrap().to_owned();
    // This waits for a file, which takes longer than the clocks of two leaders may differ.
    site.add_archived("lost").await;
    stop(archiver).await;
    site.out(&format!("restore archive --until {first} --data restored")).await;
    fs::remove_dir_all(site.path("archive")).unwrap();
    fs::create_dir(site.path("archive")).unwrap();
    site.replace_data("restored").await;
    let archiver = site.follow().await;
    site.add_jobs(1).await;
    stop(archiver).await;

    let begin = site.verify().await.unwrap()["spans"][0]["first"]["date"].as_str().unwrap().to_owned();
    assert!(begin > since, "{begin}");
    let listed = site.run(&format!("log archive --since {since}")).await;
    assert!(listed.error.contains("begins after"), "{listed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restore_that_was_given_up_a_command_must_name_its_cluster() {
    let mut site = Site::start(1, &[]).await;
    let mut archiver = site.follow().await;
    let before_restore = site.add_archived("first").await;
    site.copy_data("old").await;
    let old = site.lines("restore archive --data restored --json").await[0]["from_cluster_id"].clone();
    let old = old.as_str().unwrap();
    site.replace_data("restored").await;
    archiver.logged(&["saved revision"]).await;
    site.add_archived("in the restored cluster").await;
    site.replace_data("old").await;
    archiver.logged(&["following cluster", old]).await;
    site.add_jobs(20).await;
    stop(archiver).await;

    for line in
        ["restore archive --data again", "log archive", "backup verify archive", "state export --backup archive"]
    {
        site.assert_fails(line, exit::FAILED, &["has the latest calls", &format!("--from-cluster {old}")]).await;
    }
    assert_eq!(site.archived_jobs(&format!(" --from-cluster {old}")).await, 21);
    assert_eq!(site.archived_jobs(&format!(" --until {before_restore}")).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_outlasts_a_short_series_and_a_damaged_file_and_misses_its_last_files() {
    let site = Site::start(1, &[]).await;
    let mut archiver = site.follow().await;
    let first = site.add_archived("first").await;
    let series = site.run("backup --out archive --keep 1").await;
    assert!(series.code == exit::SUCCESS && series.error.contains("keeps its last 7days"), "{series:?}");
    assert_eq!(site.archived_jobs(&format!(" --until {first}")).await, 1);

    let log_files = || {
        let mut paths: Vec<_> = fs::read_dir(site.path("archive/log")).unwrap().map(|it| it.unwrap().path()).collect();
        paths.retain(|path| path.extension().is_some());
        paths.sort();
        paths
    };
    site.add_archived("second").await;
    let damaged = log_files().pop().unwrap();
    site.add_archived("third").await;
    fs::write(damaged, "lost").unwrap();
    archiver.logged(&["taking a backup", "damaged or gone"]).await;
    archiver.logged(&["saved revision"]).await;
    site.add_jobs(2).await;
    stop(archiver).await;
    assert_eq!(site.archived_jobs("").await, 5);

    fs::remove_file(log_files().pop().unwrap()).unwrap();
    site.assert_fails("restore archive --data restored", exit::FAILED, &["are missing", "The nearest moment"]).await;
    site.assert_fails("log archive --until 2001-01-01T00:00Z", exit::FAILED, &["not reliable"]).await;
    assert!(site.run("log archive --since 999999").await.error.contains("ends before --since"));
    fs::write(site.path("archive/archive.json"), "").unwrap();
    let report = site.verify().await.unwrap();
    assert!(report["damaged"].to_string().contains("archive.json"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archiver_takes_a_new_token_and_status_shows_how_far_it_has_come() {
    let credentials = Credentials::create(1).await;
    let token_file = credentials.file("archiver.token");
    fs::write(&token_file, credentials.token(&["add", "first", "--viewer"]).await).unwrap();
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await.with_certificates();
    machines.start_together(&[1], |id| credentials.arguments(id)).await;
    let mut site = Site::beside(machines);
    site.variables.push(("JOBS_CA", credentials.file("ca.pem").display().to_string()));
    site.variables.push(("JOBS_TOKEN_FILE", token_file.display().to_string()));
    site.wait_for_status("last backup: none").await;
    let mut archiver = site.follow().await;
    site.wait_for_status("archive has all calls up to").await;

    let second = credentials.token(&["add", "second", "--viewer"]).await;
    credentials.token(&["remove", "first"]).await;
    archiver.logged(&["unauthenticated", "trying again"]).await;
    fs::write(&token_file, second).unwrap();
    archiver.logged(&["following cluster"]).await;
    stop(archiver).await;
    site.wait_for_status("when its archiver was stopped").await;
    assert!(!site.run("status").await.error.contains("last backup: none"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archiver_takes_certificates_of_a_new_authority() {
    let [old, new] = [Credentials::create(1).await, Credentials::create(1).await];
    for credentials in [&old, &new] {
        credentials.cert(&["client", "archiver", "--admin"]).await;
    }
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await.with_certificates();
    machines.start_together(&[1], |id| old.arguments(id)).await;
    let mut site = Site::beside(machines);
    let files = [("JOBS_CA", "ca.pem"), ("JOBS_CERT", "archiver.pem"), ("JOBS_KEY", "archiver.key")];
    site.variables.extend(files.map(|(variable, name)| (variable, old.file(name).display().to_string())));
    let mut archiver = site.follow().await;

    site.machines.kill(1).await;
    site.machines.start_together(&[1], |id| new.arguments(id)).await;
    archiver.logged(&["trying again"]).await;
    for (_, name) in files {
        fs::copy(new.file(name), old.file(name)).unwrap();
    }
    archiver.logged(&["following cluster"]).await;
    stop(archiver).await;
}
