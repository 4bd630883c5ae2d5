//! The example `shop` on processes, with a provider that is slow, fails and answers too late.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;
use traitwire::sync::Mutex;
use traitwire::{CallOptions, RpcError, RpcResult};

use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::wait::until;
use crate::common::{random, rounds, seed};
use crate::library::replicated::examples::shop::provider::{ChargeError, Payment, Provider, ProviderServer, StandIn};
use crate::library::replicated::examples::shop::service::{ShopError, ShopStub, Status};

/// Longer than an attempt of the shop may take.
const TOO_LATE: Duration = Duration::from_millis(2_500);

const PRICE_CENTS: u32 = 450;

/// The stand-in, behind faults. The name of a customer chooses some, and the rest are random while `has_faults`.
#[derive(Default)]
pub(super) struct Faulty {
    pub(super) books: Arc<StandIn>,
    pub(super) has_faults: AtomicBool,
    /// While set, it refuses every mail.
    pub(super) is_mail_down: AtomicBool,
    /// The key of each call that has arrived.
    pub(super) keys: Mutex<Vec<String>>,
}

impl Faulty {
    /// Serves a new provider. Returns it, the argument that names it to a node, and the task that serves it.
    pub(super) async fn start() -> (Arc<Self>, String, JoinSet<()>) {
        let provider = Arc::new(Self::default());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let argument = format!("--provider=http://{}", listener.local_addr().unwrap());
        let server = ProviderServer::new(provider.clone());
        let mut serving = JoinSet::new();
        serving.spawn(async { traitwire::serve(listener, server, std::future::pending()).await.unwrap() });
        (provider, argument, serving)
    }

    /// Runs `call`, unless the request is lost. Its answer may be lost too.
    async fn pass<T, E: From<RpcError>>(&self, key: &str, call: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        self.keys.lock().push(key.to_owned());
        let fault = if self.has_faults.load(Ordering::Relaxed) { fastrand::u8(..12) } else { u8::MAX };
        match fault {
            0 => return Err(RpcError::internal("it is down").not_executed().into()),
            1 => sleep(TOO_LATE).await,
            2..6 => sleep(Duration::from_millis(fastrand::u64(..300))).await,
            _ => {}
        }
        let result = call.await;
        if fault == 6 { Err(RpcError::internal("the answer is lost").into()) } else { result }
    }
}

#[traitwire::service]
impl Provider for Faulty {
    async fn charge(&self, key: String, customer: String, cents: u64) -> Result<Payment, ChargeError> {
        let charge = async {
            match customer.as_str() {
                // It lands once the shop has given up, or has settled the key.
                "late" => sleep(4 * TOO_LATE).await,
                "unreachable" => return Err(RpcError::internal("it is down").into()),
                _ => {}
            }
            self.books.charge(key.clone(), customer.clone(), cents).await
        };
        let result = self.pass(&key, charge).await;
        if customer == "unanswered" { Err(RpcError::internal("the answer is lost").into()) } else { result }
    }

    async fn settle(&self, key: String) -> RpcResult<Option<Payment>> {
        self.pass(&key.clone(), self.books.settle(key)).await
    }

    async fn mail(&self, key: String, to: String, text: String) -> RpcResult<()> {
        if self.is_mail_down.load(Ordering::Relaxed) {
            return Err(RpcError::internal("the mail is down"));
        }
        self.pass(&key.clone(), self.books.mail(key, to, text)).await
    }
}

pub(super) fn connect(machines: &Machines) -> ShopStub {
    ShopStub::cluster(machines.urls()).with(CallOptions::new().timeout(2 * PATIENCE))
}

/// Places orders until `is_done`. Returns the ids of those that the shop has taken.
async fn place_orders(shop: ShopStub, caller: u8, is_done: Arc<AtomicBool>) -> Vec<String> {
    let mut taken = Vec::new();
    let mut number = 0;
    while !is_done.load(Ordering::Relaxed) {
        number += 1;
        let id = format!("{caller}-{number}");
        let customer = ["late", "unanswered", "unreachable"].get((number - 1) % 40).unwrap_or(&"ada");
        // The shop has no gold, and undoes such an order after it has started its task. A card is declined for silver.
        let second = ["gold", "silver"].get(number % 7).unwrap_or(&"tea");
        match shop.order(id.clone(), (*customer).to_owned(), vec!["tea".to_owned(), (*second).to_owned()]).await {
            Ok(()) => taken.push(id),
            Err(ShopError::SoldOut(item)) => assert_eq!(item, "gold"),
            Err(error) => panic!("order {id}: {error:?}"),
        }
        sleep(Duration::from_millis(200)).await;
    }
    taken
}

/// `TRAITWIRE_TEST_ROUNDS` sets the number of kills.
#[tokio::test(flavor = "multi_thread")]
async fn the_books_of_the_shop_equal_those_of_its_provider_through_kills() {
    let (provider, argument, _serving) = Faulty::start().await;
    provider.has_faults.store(true, Ordering::Relaxed);
    let arguments = [&*argument, "--snapshot-log-bytes=30000", "--snapshot-ratio=1"];
    let mut machines = Machines::with_program(3, Program::Example("shop")).await;
    machines.start_all(&arguments).await;
    let shop = connect(&machines);
    shop.stock("tea".to_owned(), u32::MAX, PRICE_CENTS).await.unwrap();
    shop.stock("silver".to_owned(), u32::MAX, 90_000).await.unwrap();

    let is_done = Arc::new(AtomicBool::new(false));
    let mut callers = JoinSet::new();
    for caller in 0..4 {
        callers.spawn(place_orders(connect(&machines), caller, is_done.clone()));
    }
    let mut random = random();
    for _ in 0..rounds(4) {
        let calls = provider.keys.lock().len() + random.usize(20..60);
        until(2 * PATIENCE, "calls of the provider", async || (provider.keys.lock().len() >= calls).then_some(()))
            .await;
        let victim = if random.u8(..4) == 0 { random.u64(1..=3) } else { machines.leader().await };
        machines.kill(victim).await;
        machines.start_together(&[victim], |_| arguments.map(Into::into).to_vec()).await;
    }
    is_done.store(true, Ordering::Relaxed);
    let taken: BTreeSet<_> = callers.join_all().await.into_iter().flatten().collect();
    provider.has_faults.store(false, Ordering::Relaxed);

    let mut paid = BTreeSet::new();
    for id in &taken {
        let closed = async || shop.get(id).await.unwrap().filter(|order| order.status != Status::Charging);
        if matches!(until(4 * PATIENCE, format!("the end of order {id}"), closed).await.status, Status::Paid(_)) {
            paid.insert(id.clone());
        }
    }
    let mailed = || provider.books.mails.lock().keys().cloned().collect::<BTreeSet<_>>();
    until(4 * PATIENCE, "a receipt for each paid order", async || (mailed() == paid).then_some(())).await;

    let charges = provider.books.charges.lock().clone();
    let keys = provider.keys.lock().clone();
    println!("seed {}: {} orders, {} paid, {} calls of the provider", seed(), taken.len(), paid.len(), keys.len());
    assert_eq!(BTreeSet::from_iter(keys), taken, "each attempt has the key of an order that was taken");
    assert_eq!(charges.keys().cloned().collect::<BTreeSet<_>>(), taken, "no later charge can land");
    assert_eq!(
        BTreeSet::from_iter(charges.iter().filter(|(_, cents)| cents.is_some()).map(|(key, _)| key.clone())),
        paid
    );
    // A `then` that ran twice would add twice.
    assert_eq!(shop.revenue().await.unwrap(), charges.values().flatten().sum::<u64>());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_its_provider_does_not_start() {
    let machines = Machines::with_program(1, Program::Example("shop")).await;
    let (code, error) = machines.fails_to_start(1, &[]).await;
    assert!(code == crate::common::exit::USAGE && error.contains("with --provider"), "{code}: {error}");
}
