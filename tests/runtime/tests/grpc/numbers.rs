//! The numbers of fields through the versions of a service, and what `schema check` says about them.

use expect_test::expect;
use traitwire::schema::diff::{History, compare};
use traitwire::schema::grpc::Package;
use traitwire::schema::{Catalogue, Contract};
use traitwire::{GrpcTransport, RpcClient, ServiceDescriptor};

use super::lab::Described;

/// A version of the service in a module of its own.
macro_rules! version {
    ($module:ident, ($($options:tt)*), $name:ident { $($fields:tt)* }) => {
        mod $module {
            #[traitwire::service($($options)*)]
            trait Shop: Send + Sync {
                async fn order(&self, order: $name) -> traitwire::RpcResult<()>;
            }

            #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
            struct $name { $($fields)* }

            pub(super) static SERVICE: &traitwire::ServiceDescriptor = &SHOP_SERVICE;
        }
    };
}

version!(first, (grpc = "shop.v1", numbers = "numbers.json"), Order { item: String, buyer: String, count: u32 });
version!(
    renamed,
    (grpc = "shop.v1", numbers = "numbers.json"),
    Purchase {
        count: u64,
        #[serde(alias = "buyer")]
        #[schemars(extend("x-aliases" = ["buyer"]))]
        customer: String,
    }
);
version!(grown, (grpc = "shop.v1", numbers = "numbers.json"), Order { note: Option<String>, count: u32 });
version!(slipped, (grpc = "shop.v1"), Order { buyer: String, item: String, count: f64 });
version!(moved, (grpc = "shop.v2"), Order { item: String, buyer: String, count: u32 });
version!(
    doubled,
    (grpc = "shop.v1"),
    Order {
        #[schemars(extend("x-field" = 7))]
        item: String,
        #[schemars(extend("x-field" = 7))]
        buyer: String,
    }
);

/// The fields of the request with their numbers, and the reserved numbers.
fn numbers(service: &'static ServiceDescriptor) -> String {
    let table = Package::all(&[service]).unwrap().remove(0).tables.remove(0);
    let request = &table.types[table.methods[0].request];
    let fields: Vec<_> = request.fields.iter().map(|field| format!("{} = {}", field.name, field.number)).collect();
    format!("{}; reserved {:?}", fields.join(", "), request.reserved.keys())
}

#[test]
fn numbers_follow_renamed_types_and_aliases_and_are_never_used_again() {
    assert_eq!(numbers(first::SERVICE), "item = 1, buyer = 2, count = 3; reserved [4]");
    assert_eq!(numbers(renamed::SERVICE), "customer = 2, count = 3; reserved [1, 4]");
    assert_eq!(numbers(grown::SERVICE), "count = 3, note = 5; reserved [1, 2, 4]");
}

#[test]
fn bless_rewrites_only_a_file_that_differs() {
    let stale = |service| Catalogue::new(&[service]).unwrap().stale_numbers().unwrap();
    assert_eq!(stale(first::SERVICE), []);
    let [(path, text)] = &stale(grown::SERVICE)[..] else { panic!("one file is stale") };
    assert!(path.ends_with("grpc/numbers.json") && text.contains(r#""note": "5 string""#), "{text}");
}

#[tokio::test]
async fn a_missing_or_doubled_number_is_refused_with_its_remedy() {
    for (service, expected) in [
        (grown::SERVICE, "numbers.json has no number for `Order.note` of the service `Shop`: run `schema bless`"),
        (doubled::SERVICE, "`item` and `buyer` of `Order` both have the number 7: change one"),
    ] {
        let client =
            RpcClient::with_transport(std::sync::Arc::new(GrpcTransport::new("http://127.0.0.1:1", &[service])));
        let error = client.build().forward(traitwire::Call::new("order", "{}")).await.unwrap_err();
        assert!(error.message().contains(expected), "{error}");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let error = traitwire::serve(listener, Described(service), async {}).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn a_check_finds_what_breaks_only_binary_callers() {
    let contract = |service| Contract::new(&Catalogue::new(&[service]).unwrap());
    let found = |service| {
        let findings = compare(&contract(first::SERVICE), &contract(service), &History::default());
        let binary = findings.iter().filter(|finding| finding.path.starts_with("shop.v1"));
        binary.map(|finding| format!("{:?} {}: {}\n", finding.rule, finding.path, finding.message)).collect::<String>()
    };
    assert_eq!(found(renamed::SERVICE) + &found(grown::SERVICE), "");
    expect![[r#"
        FieldRenamed shop.v1.Shop/Order.request.buyer: its number has changed: binary messages lose the value, or put it into another field
        TypeChanged shop.v1.Shop/Order.request.count: its type in Protobuf has changed: old and new do not understand each other's binary messages
        FieldRenamed shop.v1.Shop/Order.request.item: its number has changed: binary messages lose the value, or put it into another field
        Removed shop.v1.Shop: gRPC callers no longer reach `shop.v1.Shop`; a trait of any name serves it with `grpc = "shop.v1.Shop"`
    "#]].assert_eq(&(found(slipped::SERVICE) + &found(moved::SERVICE)));
}
