//! Arguments that fit their types and are refused all the same: the options `unknown_fields` and `validate`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{Code, Executed, RpcResult, Server};

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
struct Item {
    #[serde(alias = "article")]
    name: String,
    colour: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
enum Delivery {
    Post { street: String, floor: Option<u8> },
}

macro_rules! shop {
    ($name:ident $(, $($option:tt)*)?) => {
        #[traitwire::service($($($option)*)?)]
        trait $name: Send + Sync {
            async fn order(
                &self,
                #[rpc(default)] items: Vec<Item>,
                #[schemars(range(min = 1, max = 10))] copies: Option<u32>,
                #[schemars(length(max = 3))] coupon: Option<String>,
                delivery: Option<Delivery>,
            ) -> RpcResult<bool> {
                let _unused = (items, copies, coupon, delivery);
                Ok(true)
            }
        }

        impl $name for Shop {}
    };
}

struct Shop;

shop!(Lenient);
shop!(Careful, unknown_fields = "typos");
shop!(Strict, unknown_fields = "deny");
shop!(Checking, validate);

/// Why a server refuses arguments.
async fn refusal(server: impl Server, arguments: &'static str) -> Option<String> {
    let error = server.try_dispatch("order", arguments.into()).await.err()?;
    assert_eq!((error.code(), error.executed()), (Code::InvalidArgument, Executed::No), "{error}");
    Some(error.message().to_owned())
}

#[tokio::test]
async fn fields_that_are_probably_mistakes_are_refused() {
    for (arguments, expected) in [
        (r#"{"copies":1,"cupon":"a"}"#, "`cupon` is an unknown field; did you mean `coupon`?"),
        (r#"{"copies":1.0,"Coupon":"a"}"#, "did you mean `coupon`?"),
        (r#"{"copies":1,"coupon_code":"a"}"#, "did you mean `coupon`?"),
        (r#"{"items":[{"name":"a"},{"name":"b","color":"red"}]}"#, "did you mean `colour`?"),
        (r#"{"delivery":{"Post":{"street":"a","flor":1}}}"#, "did you mean `floor`?"),
        (r#"{"copies":1,"colour":"red"}"#, "it belongs into an item of `items`"),
        (r#"{"amount":1}"#, "`amount` is an unknown field; known fields are `items`, `copies`"),
    ] {
        let refused = refusal(CarefulServer::new(Shop), arguments).await.unwrap_or_default();
        assert!(refused.contains(expected), "{arguments}: {refused}");
        assert_eq!(refusal(StrictServer::new(Shop), arguments).await, Some(refused));
        assert_eq!(refusal(LenientServer::new(Shop), arguments).await, None);
    }
}

#[tokio::test]
async fn other_unknown_fields_are_refused_only_by_deny() {
    for arguments in [
        r#"{"copies":1,"trace":{"coupn":1}}"#,
        r#"{"coupon":"a","coupons":2}"#,
        r#"{"items":[{"article":"a","weight":3}]}"#,
    ] {
        assert_eq!(refusal(CarefulServer::new(Shop), arguments).await, None);
        assert!(refusal(StrictServer::new(Shop), arguments).await.unwrap().contains("unknown field"), "{arguments}");
    }
    for arguments in ["{}", r#"{"items":[{"article":"a"}]}"#] {
        assert_eq!(refusal(StrictServer::new(Shop), arguments).await, None);
    }
    // The field that seems to be left out comes after the real mistake.
    let refused = refusal(CarefulServer::new(Shop), r#"{"coupons":2,"copies":"x","coupon":"a"}"#).await.unwrap();
    assert!(refused.starts_with("`copies` does not fit"), "{refused}");
}

#[tokio::test]
async fn rules_hold_only_with_validate() {
    for (arguments, field) in [(r#"{"copies":5000}"#, "`copies`"), (r#"{"coupon":"four"}"#, "`coupon`")] {
        assert!(refusal(CheckingServer::new(Shop), arguments).await.unwrap().contains(field));
        assert_eq!(refusal(LenientServer::new(Shop), arguments).await, None);
    }
    assert_eq!(refusal(CheckingServer::new(Shop), r#"{"copies":10,"coupon":"äöü","more":1}"#).await, None);
}

/// Both of its branches have the field `terms`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "op")]
enum Filter {
    All {
        terms: Vec<Filter>,
    },
    Any {
        terms: Vec<Filter>,
    },
    Tag {
        #[schemars(range(max = 9))]
        tag: u8,
    },
}

#[traitwire::service(validate)]
trait Archive: Send + Sync {
    async fn order(
        &self,
        #[schemars(length(max = 10))] few: Option<std::collections::BTreeSet<u32>>,
        many: Option<std::collections::BTreeSet<u32>>,
        lists: Option<std::collections::BTreeMap<String, Vec<Filter>>>,
    ) -> RpcResult<bool> {
        let _unused = (few, many, lists);
        Ok(true)
    }
}

impl Archive for Shop {}

#[tokio::test]
async fn validation_counts_first_and_walks_a_deep_tree_of_variants_once() {
    let server = ArchiveServer::new(Shop);
    let refusal = async |arguments: serde_json::Value| {
        let result = server.try_dispatch("order", arguments.to_string().into()).await;
        result.err().map_or_else(String::new, |error| error.message().to_owned())
    };
    let tree = |tag: u8| {
        let leaf = serde_json::json!({ "op": "Tag", "tag": tag });
        (0..30).fold(leaf, |term, _| serde_json::json!({ "terms": [term], "op": "Any" }))
    };
    let long_key = "k".repeat(100_000);
    for (arguments, part) in [
        (serde_json::json!({ "few": vec![1; 20] }), "`few` must have at most 10 elements, not 20"),
        (serde_json::json!({ "many": Vec::from_iter((0..20_000).chain([7])) }), "must not contain duplicates"),
        (serde_json::json!({ "lists": { "a": [tree(10)] } }), "from 0 to 9, not 10"),
        (serde_json::json!({ "lists": { long_key: [{ "op": "Tag", "tag": 10 }] } }), "k…[0].tag` must be"),
    ] {
        let refusal = refusal(arguments).await;
        assert!(refusal.contains(part), "{part}: {refusal}");
    }
    assert_eq!(refusal(serde_json::json!({ "lists": { "a": [tree(9)] } })).await, "");
}
