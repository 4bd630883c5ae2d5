//! Supertraits, which the stub and the mock need too.

use std::fmt::{self, Debug, Display};
use std::sync::Arc;

use traitwire::RpcResult;

use super::client;

/// Its mock has none of these, which matters only to a test that uses it.
#[traitwire::service]
trait Unmocked: Clone + Debug + Display + for<'a> PartialEq<&'a str> + Send + Sync + 'static {
    async fn count(&self) -> RpcResult<u64>;
}

impl Display for UnmockedStub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a stub")
    }
}

impl PartialEq<&str> for UnmockedStub {
    fn eq(&self, text: &&str) -> bool {
        *text == "a stub"
    }
}

#[traitwire::service]
trait Users: Clone + Debug + Send + Sync {
    async fn count(&self) -> RpcResult<u64>;

    #[allow(non_snake_case)]
    async fn countAll(&self) -> RpcResult<u64>;
}

impl Clone for UsersMock {
    fn clone(&self) -> Self {
        traitwire::clone_mock(self)
    }
}

impl Debug for UsersMock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UsersMock")
    }
}

#[tokio::test]
async fn a_mock_with_the_supertraits_implements_the_service() {
    let mock = UsersMock::new().on_count(|| Ok(7));
    let copy = mock.clone();
    assert_eq!(mock.on_count(|| Ok(8)).count().await, Ok(8));
    assert_eq!(UnmockedStub::new(client(UsersServer::new(copy))).count().await, Ok(7));
}

/// A supertrait that every implementation gets from the service itself.
trait IntoShared {
    fn into_shared(self) -> Arc<dyn Orders>
    where
        Self: Sized;
}

impl<T: Orders + 'static> IntoShared for T {
    fn into_shared(self) -> Arc<dyn Orders> {
        Arc::new(self)
    }
}

#[traitwire::service]
trait Orders: IntoShared + Send + Sync + 'static {
    async fn open(&self) -> RpcResult<u64>;
}

#[tokio::test]
async fn a_supertrait_can_depend_on_the_service() {
    let mock = OrdersMock::new().on_open(|| Ok(2)).into_shared();
    let stub = OrdersStub::new(client(OrdersServer::from_arc(mock))).into_shared();
    assert_eq!(stub.open().await, Ok(2));
}

pub(crate) trait Named {
    fn name(&self) -> &'static str;
}

/// A supertrait that is implemented by hand, beside one that the mock lacks.
#[traitwire::service]
pub(crate) trait Stock: Named + Debug + Send + Sync {
    async fn count(&self) -> RpcResult<u64>;
}

impl Named for StockStub {
    fn name(&self) -> &'static str {
        "stub"
    }
}

impl Named for StockMock {
    fn name(&self) -> &'static str {
        "mock"
    }
}

#[tokio::test]
async fn a_supertrait_can_be_implemented_by_hand() {
    let server = UsersServer::new(UsersMock::new().on_count(|| Ok(7)));
    let stock: Arc<dyn Stock> = Arc::new(StockStub::new(client(server)));
    assert_eq!((stock.name(), stock.count().await), ("stub", Ok(7)));
}

/// A service that no other crate can implement.
#[allow(private_bounds)]
#[traitwire::service]
pub(crate) trait Closed: Sealed + Send + Sync {
    async fn count(&self) -> RpcResult<u64>;
}

trait Sealed {}

impl<T: ?Sized> Sealed for T {}

#[allow(dead_code)]
trait Handles<T: Events> {}

impl<T: Events> Handles<T> for T {}

/// A supertrait that requires the service of its argument.
#[traitwire::service]
trait Events: Handles<Self> + Sized + Send + Sync {
    async fn count(&self) -> RpcResult<u64>;
}
