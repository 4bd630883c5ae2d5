//! Tasks and an operator: pauses, listings, problems, and what a restore and a rerun do with them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde_json::json;
use tokio::task::JoinSet;

use super::{Site, json_lines, stop};
use crate::cluster::shop::{Faulty, connect};
use crate::common::exit;
use crate::common::machines::PATIENCE;
use crate::common::wait::until;
use crate::library::replicated::examples::shop::service::Status;

struct Shop {
    site: Site,
    provider: Arc<Faulty>,
    argument: String,
    _serving: JoinSet<()>,
}

impl Shop {
    async fn start() -> Self {
        let (provider, argument, serving) = Faulty::start().await;
        let site = Site::start_example("shop", 1, &[&argument]).await;
        connect(&site.machines).stock("tea".to_owned(), 2, 450).await.unwrap();
        Self { site, provider, argument, _serving: serving }
    }

    /// Returns whether the shop has taken the order.
    async fn order(&self, id: &str) -> bool {
        connect(&self.site.machines).order(id.to_owned(), "ada".to_owned(), vec!["tea".to_owned()]).await.is_ok()
    }

    async fn status(&self, id: &str) -> Status {
        connect(&self.site.machines).get(id).await.unwrap().unwrap().status
    }

    async fn wait_for_receipt(&self, id: &str) {
        until(PATIENCE, "a receipt", async || self.provider.books.mails.lock().contains_key(id).then_some(())).await;
        until(PATIENCE, "no task", async || self.site.lines("state timers").await.is_empty().then_some(())).await;
    }

    fn call_count(&self) -> usize {
        self.provider.keys.lock().len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_task_waits_and_a_paused_then_keeps_its_outcome_through_a_restart() {
    let mut shop = Shop::start().await;
    shop.site.out("method pause shop.charge").await;
    shop.site.out("method pause shop.charged").await;
    assert!(shop.order("a").await);
    let listed = &shop.site.lines("state timers a").await[0];
    assert_eq!([&listed["method"], &listed["task"]["failures"]], [&json!("shop.charge"), &json!(0)]);
    assert!(shop.site.run("status").await.error.contains("tasks of shop.charge: 1 pending, 0 failed"));
    assert_eq!(shop.call_count(), 0);

    shop.site.out("method resume shop.charge").await;
    let stored = async || shop.site.lines("state timers a").await.pop().filter(|line| line["paused"] == true);
    let stored = until(PATIENCE, "a stored outcome", stored).await;
    assert_eq!(stored["arguments"]["outcome"], json!({ "Ok": { "reference": "pay-a" } }));
    shop.site.machines.kill(1).await;
    shop.site.machines.start(1, &[&shop.argument]).await;
    assert_eq!(shop.status("a").await, Status::Charging);
    shop.site.out("method resume shop.charged").await;
    shop.wait_for_receipt("a").await;
    assert_eq!(shop.call_count(), 2, "one charge and one mail");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_keeps_failing_is_a_problem_and_holds_up_no_other_method() {
    let shop = Shop::start().await;
    shop.provider.is_mail_down.store(true, Ordering::Relaxed);
    assert!(shop.order("a").await);
    shop.site.machines.problem(1, &["tasks of `shop.send_receipt` keep failing (1)", "the mail is down"]).await;
    assert_eq!(shop.site.run("status --strict").await.code, exit::FAILED);
    let metrics = reqwest::get(shop.site.machines.url(1) + "/metrics").await.unwrap().text().await.unwrap();
    for line in [
        r#"traitwire_server_tasks_pending{method="shop.send_receipt"} 1.0"#,
        r#"traitwire_server_task_attempts_total{method="shop.charge",result="ok"} 1"#,
    ] {
        assert!(metrics.lines().any(|own| own == line), "{line}: {metrics}");
    }

    assert!(shop.order("b").await);
    until(PATIENCE, "a payment", async || (shop.status("b").await != Status::Charging).then_some(())).await;
    let pages = [shop.site.lines("state timers --limit 1").await, shop.site.lines("state timers").await];
    assert_eq!(pages.map(|page| page.len()), [1, 2]);
    shop.provider.is_mail_down.store(false, Ordering::Relaxed);
    shop.wait_for_receipt("a").await;
    shop.site.machines.status_when(1, "no problem", |status| status.problem.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_of_the_archive_calls_a_worker_and_a_restored_cluster_waits_for_its_operator() {
    let mut shop = Shop::start().await;
    let archiver = shop.site.follow().await;
    for id in ["a", "b"] {
        assert!(shop.order(id).await);
        shop.wait_for_receipt(id).await;
    }
    assert!(!shop.order("c").await, "the tea is sold out");
    let calls = shop.call_count();
    // The first check after a backup compares no replies.
    until(PATIENCE, "a replay that compares calls", async || {
        connect(&shop.site.machines).stock("salt".to_owned(), 1, 1).await.unwrap();
        (shop.site.run("replay archive").await.code == exit::SUCCESS).then_some(())
    })
    .await;
    stop(archiver).await;

    let thens = shop.site.lines("log archive --method shop.charged").await;
    assert_eq!(Vec::from_iter(thens.iter().map(|line| line["task"].clone())), ["a", "b"]);
    let orders = shop.site.lines("log archive --method shop.order").await;
    shop.site.out("restore archive --rerun --data same --changes same.jsonl").await;
    assert_eq!(std::fs::read_to_string(shop.site.path("same.jsonl")).unwrap(), "");

    // Without the first order there is tea for the third.
    std::fs::write(shop.site.path("skip"), orders[0].to_string()).unwrap();
    shop.site.out("restore archive --rerun --skip skip --run-refused --data other").await;
    let changes = json_lines(&std::fs::read_to_string(shop.site.path("rerun-changes.jsonl")).unwrap());
    let of_tasks = changes.iter().filter(|line| line["task"].is_string());
    let of_tasks: Vec<_> =
        of_tasks.map(|line| format!("{} {} {}", line["change"], line["method"], line["task"])).collect();
    assert_eq!(
        of_tasks,
        [
            r#""task_gone" "shop.charge" "a""#,
            r#""timer_gone" "shop.charged" "a""#,
            r#""task_gone" "shop.send_receipt" "a""#,
            // It adds to another revenue.
            r#""other_values" "shop.charged" "b""#,
            r#""task_new" "shop.charge" "c""#,
        ]
    );

    // The second order is taken at that moment, and its outcome is lost.
    let restored = shop.site.run(&format!("restore archive --until {} --data restored", orders[1]["revision"])).await;
    assert!(restored.error.contains("`shop method resume shop.charge`"), "{restored:?}");
    shop.site.machines.kill(1).await;
    crate::common::machines::copy_directory(&shop.site.path("restored"), &shop.site.machines.data(1));
    shop.site.machines.start(1, &[&shop.argument]).await;
    shop.site.machines.problem(1, &["`shop.charge`", "paused"]).await;
    assert_eq!((shop.status("b").await, shop.call_count()), (Status::Charging, calls));
    shop.site.out("method resume --all").await;
    shop.wait_for_receipt("b").await;
    assert_eq!(connect(&shop.site.machines).revenue().await.unwrap(), 900);
    assert_eq!(shop.provider.books.charges.lock().values().flatten().sum::<u64>(), 900);
}
