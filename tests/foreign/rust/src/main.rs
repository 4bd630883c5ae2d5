//! Calls a live server with the clients that openapi-generator and progenitor have made from its documents. The
//! arguments are the URL of the server and a file with messages, which most methods return as they are.

#[allow(warnings, clippy::all)]
#[path = "openapi/apis/mod.rs"]
mod apis;
#[allow(warnings, clippy::all)]
#[path = "openapi/models/mod.rs"]
mod models;
#[allow(warnings, clippy::all)]
mod progenitor_client {
    progenitor::generate_api!("openapi-3.0.json");
}

use apis::configuration::Configuration;
use apis::shape_api as openapi;
use progenitor_client::{Client, types};
use serde_json::{Value, json};

/// Sends each message of a method with a client, and checks that it comes back.
macro_rules! echo {
    ($messages:expr, $body:ident, $($method:ident => $call:expr,)*) => {
        $(for message in $messages[stringify!($method)].as_array().expect("the file has messages for each method") {
            let $body = serde_json::from_value(message.clone()).expect(stringify!($method));
            let reply = $call.await.expect(stringify!($method));
            let reply = serde_json::to_value(reply).expect("a reply is JSON");
            assert_eq!(without_nulls(&reply), without_nulls(message), "{}", stringify!($method));
        })*
    };
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let mut arguments = std::env::args().skip(1);
    let url = arguments.next().expect("a URL");
    let file = arguments.next().expect("a file");
    let messages = serde_json::from_str(&std::fs::read_to_string(file).expect("a file with messages")).expect("JSON");
    call_with_openapi_generator(&url, &messages).await;
    call_with_progenitor(&url, &messages).await;
}

/// The method `open` is missing: its message has fields without names, for which these structs have no place.
async fn call_with_openapi_generator(url: &str, messages: &Value) {
    let server = &Configuration { base_path: url.to_owned(), ..Configuration::default() };
    echo!(messages, body,
        tree => openapi::shape_tree(server, body),
        points => openapi::shape_points(server, body),
        trees => openapi::shape_trees(server, body),
        numbers => openapi::shape_numbers(server, body),
        collections => openapi::shape_collections(server, body),
        fields => openapi::shape_fields(server, body),
        flat => openapi::shape_flat(server, body),
        route => openapi::shape_route(server, body),
        color => openapi::shape_color(server, body),
        external => openapi::shape_external(server, body),
        internal => openapi::shape_internal(server, body),
        adjacent => openapi::shape_adjacent(server, body),
        untagged => openapi::shape_untagged(server, body),
    );
    assert_eq!(openapi::shape_nothing(server).await.expect("nothing"), json!({}));
    assert!(openapi::shape_flag(server).await.expect("flag"));
    openapi::shape_touch(server).await.expect("touch");
    let repeat = models::ShapeRepeatArgs { times: Some(Some(3)), ..models::ShapeRepeatArgs::new("ab".to_owned()) };
    assert_eq!(openapi::shape_repeat(server, repeat).await.expect("repeat"), "ababab");
    assert_eq!(openapi::shape_range(server, models::ShapeRangeArgs::new(3, 5)).await.expect("range"), [3, 4, 5]);
    let length = models::ShapeLengthArgs::new("four".to_owned(), u64::MAX);
    assert_eq!(openapi::shape_length(server, length).await.expect("length"), 4);

    assert_eq!(openapi::shape_divide(server, models::ShapeDivideArgs::new(-6, 3)).await.expect("divide"), -2);
    let refused = openapi::shape_divide(server, models::ShapeDivideArgs::new(7, 3)).await;
    let Err(apis::Error::ResponseError(refused)) = refused else { panic!("7 cannot be divided by 3: {refused:?}") };
    let Some(openapi::ShapeDivideError::Status400(error)) = refused.entity else { panic!("{refused:?}") };
    let own = serde_json::to_value(&error.details[1].error).expect("an error is JSON");
    assert_eq!(own, json!({ "Remainder": { "remainder": 1 } }));
}

async fn call_with_progenitor(url: &str, messages: &Value) {
    let client = Client::new(url);
    echo!(messages, body,
        tree => async { client.shape_tree(&body).await.map(|reply| reply.into_inner()) },
        points => async { client.shape_points(&body).await.map(|reply| reply.into_inner()) },
        trees => async { client.shape_trees(&body).await.map(|reply| reply.into_inner()) },
        numbers => async { client.shape_numbers(&body).await.map(|reply| reply.into_inner()) },
        collections => async { client.shape_collections(&body).await.map(|reply| reply.into_inner()) },
        fields => async { client.shape_fields(&body).await.map(|reply| reply.into_inner()) },
        flat => async { client.shape_flat(&body).await.map(|reply| reply.into_inner()) },
        open => async { client.shape_open(&body).await.map(|reply| reply.into_inner()) },
        route => async { client.shape_route(&body).await.map(|reply| reply.into_inner()) },
        color => async { client.shape_color(body).await.map(|reply| reply.into_inner()) },
        external => async { client.shape_external(&body).await.map(|reply| reply.into_inner()) },
        internal => async { client.shape_internal(&body).await.map(|reply| reply.into_inner()) },
        adjacent => async { client.shape_adjacent(&body).await.map(|reply| reply.into_inner()) },
        untagged => async { client.shape_untagged(&body).await.map(|reply| reply.into_inner()) },
    );
    assert!(client.shape_nothing().await.expect("nothing").0.is_empty());
    assert!(client.shape_flag().await.expect("flag").0);
    client.shape_touch().await.expect("touch");
    let repeat = types::ShapeRepeatArgs { text: "ab".to_owned(), times: None };
    assert_eq!(client.shape_repeat(&repeat).await.expect("repeat").0, "abab");
    let range = types::ShapeRangeArgs { first: 3, last: 5 };
    assert_eq!(client.shape_range(&range).await.expect("range").0, [3, 4, 5]);
    let length = |text: &str| types::ShapeLengthArgs { text: text.to_owned(), limit: u64::MAX };
    assert_eq!(client.shape_length(&length("four")).await.expect("length").0, Some(4));
    assert_eq!(client.shape_length(&length("")).await.expect("length").0, None);

    let divide = |dividend, divisor| types::ShapeDivideArgs { dividend, divisor };
    assert_eq!(client.shape_divide(&divide(-6, 3)).await.expect("divide").0, -2);
    let refused = client.shape_divide(&divide(1, 0)).await;
    let Err(progenitor_client::Error::ErrorResponse(refused)) = refused else { panic!("1 / 0 is {refused:?}") };
    assert_eq!(refused.status(), 400);
    assert!(matches!(refused.code, types::RpcCode::FailedPrecondition), "{refused:?}");
    let details = serde_json::to_value(&refused.details).expect("an error is JSON");
    assert_eq!(details[1]["error"], "ByZero", "{details}");
}

/// `value` without the fields that are null. Some clients omit them.
fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(_, value)| !value.is_null());
            Value::Object(fields.map(|(name, value)| (name.clone(), without_nulls(value))).collect())
        }
        Value::Array(values) => values.iter().map(without_nulls).collect(),
        other => other.clone(),
    }
}
