//! The tests that every replicated service should have. None needs a cluster or a provider.

use std::time::Duration;

use traitwire::RpcError;
use traitwire_raft::replicated::{assert_history_holds_with_tasks, check};

use super::provider::{ChargeError, Payment};
use super::service::{Books, ShopCalls, ShopServer, ShopStub, ShopTasksMock, Status};

fn payment() -> Payment {
    Payment { reference: "pay-1".to_owned() }
}

/// Its answer depends on the customer. It never answers a charge of `lost`, although that goes through.
fn provider() -> ShopTasksMock {
    ShopTasksMock::new()
        .on_charge(|_, _, customer, _| match customer.as_str() {
            "broke" => Err(ChargeError::Declined),
            "lost" => Err(RpcError::unavailable("no answer").into()),
            _ => Ok(payment()),
        })
        .on_settle(|_, _| Ok(Some(payment())))
        .on_send_receipt(|_, _, _| Ok(()))
}

#[tokio::test]
async fn a_charge_without_an_answer_is_settled_by_its_key() {
    let server = ShopServer::local(Books::default()).with_tasks(provider());
    let shop = ShopStub::new(server.client());
    shop.stock("tea".to_owned(), 1, 450).await.unwrap();
    shop.order("a1".to_owned(), "lost".to_owned(), vec!["tea".to_owned()]).await.unwrap();
    for _ in 0..3 {
        assert_eq!(shop.get("a1").await.unwrap().unwrap().status, Status::Charging);
        server.run_due_tasks().await;
        server.advance(Duration::from_secs(60));
    }
    assert_eq!(shop.get("a1").await.unwrap().unwrap().status, Status::Paid(payment()));
    assert_eq!(shop.revenue().await.unwrap(), 450);
}

#[tokio::test]
async fn an_order_that_is_too_large_is_refused_with_the_limit() {
    let server = ShopServer::local(Books::default()).with_tasks(provider());
    let shop = ShopStub::new(server.client());
    for (customer, items, limit) in [("a".repeat(40_000), 1, "200"), ("ada".to_owned(), 101, "100")] {
        let refused = shop.order("a1".to_owned(), customer, vec!["tea".to_owned(); items]).await;
        assert!(format!("{refused:?}").contains(&format!("must have at most {limit}")), "{refused:?}");
    }
}

#[test]
fn the_service_holds() {
    check::<ShopCalls<Books>>(Books::default).invariants(Books::invariants()).run();
}

/// Later releases must run the calls of this one as it does.
#[test]
fn the_history_holds() {
    let directory = "tests/history/shop";
    assert_history_holds_with_tasks::<ShopCalls<Books>, _>(directory, Books::default, provider(), async |client| {
        let shop = ShopStub::new(client);
        shop.stock("tea".to_owned(), 2, 450).await.unwrap();
        for (id, customer) in [("a1", "ada"), ("a1", "ada"), ("a2", "broke"), ("a3", "lost"), ("a4", "ada")] {
            // The history records the errors too.
            let _ = shop.order(id.to_owned(), customer.to_owned(), vec!["tea".to_owned()]).await;
        }
    });
}
