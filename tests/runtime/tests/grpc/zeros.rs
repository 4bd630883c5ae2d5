//! `schema check` refuses exactly the changes after which gRPC changes a zero between an old caller and a new server.

use std::sync::Arc;

use serde_json::{Value, json};
use tokio::net::TcpListener;
use traitwire::schema::diff::{History, Rule, compare};
use traitwire::schema::{Catalogue, Contract};
use traitwire::{GrpcTransport, RpcClient, ServiceDescriptor};

use crate::common::soon;

struct Version {
    name: &'static str,
    service: &'static ServiceDescriptor,
    serve: fn(TcpListener),
    /// The field `n`, once the version's own type has read this message.
    read: fn(Value) -> Value,
}

/// A version of a service in a module of its own. Its message has one field, `n`.
macro_rules! version {
    ($module:ident { $($field:tt)* }) => {
        mod $module {
            use serde_json::json;
            use traitwire::RpcResult;

            #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
            struct Message { $($field)* }

            #[traitwire::service(grpc = "zeros.v1")]
            trait Mirror: Send + Sync {
                /// The field that has arrived, as JSON.
                async fn show(&self, message: Message) -> RpcResult<String>;
                /// The message that this JSON describes.
                async fn make(&self, text: String) -> RpcResult<Message>;
            }

            struct Glass;

            #[traitwire::service]
            impl Mirror for Glass {
                async fn show(&self, message: Message) -> RpcResult<String> {
                    Ok(json!(message)["n"].to_string())
                }

                async fn make(&self, text: String) -> RpcResult<Message> {
                    Ok(serde_json::from_str(&text).unwrap())
                }
            }

            pub(super) const VERSION: super::Version = super::Version {
                name: stringify!($module),
                service: &MIRROR_SERVICE,
                serve: |listener| {
                    tokio::spawn(traitwire::serve(listener, MirrorServer::new(Glass), std::future::pending()));
                },
                read: |message| json!(serde_json::from_value::<Message>(message).unwrap())["n"].clone(),
            };
        }
    };
}

version!(required { n: u32 });
version!(optional { n: Option<u32> });
version!(zero_by_default {
    #[serde(default)]
    n: u32
});
version!(one_by_default {
    #[serde(default = "super::one")]
    n: u32
});
version!(nonzero { n: std::num::NonZeroU32 });

fn one() -> u32 {
    1
}

/// The places at which the check says that an absent field breaks old callers.
fn refused_places(old: &Version, new: &Version) -> Vec<String> {
    let contract = |version: &Version| Contract::new(&Catalogue::new(&[version.service]).unwrap());
    let mut findings = compare(&contract(old), &contract(new), &History::default());
    findings.retain(|finding| finding.rule == Rule::DefaultChanged && finding.breaks.backward);
    let mut places: Vec<String> = findings.into_iter().map(|finding| finding.path).collect();
    places.sort();
    places
}

/// The places at which a zero arrives as something else.
async fn changed_places(old: &Version, new: &Version) -> Vec<&'static str> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (new.serve)(listener);
    let client = RpcClient::with_transport(Arc::new(GrpcTransport::new(&url, &[old.service]))).build();
    let zero = json!({ "n": 0 });
    let mut places = Vec::new();
    let made: Value = soon(client.try_call("make", &json!({ "text": zero.to_string() }))).await.unwrap();
    if (old.read)(made) != 0 {
        places.push("make.reply.n");
    }
    let shown: String = soon(client.try_call("show", &zero)).await.unwrap();
    if shown != "0" {
        places.push("show.arguments.n");
    }
    places
}

#[tokio::test]
async fn the_check_agrees_with_the_wire() {
    let versions = [required::VERSION, optional::VERSION, zero_by_default::VERSION, one_by_default::VERSION];
    let mut changes = 0;
    for old in &versions {
        for new in &versions {
            let changed = changed_places(old, new).await;
            assert_eq!(refused_places(old, new), changed, "from {} to {}", old.name, new.name);
            changes += changed.len();
        }
    }
    // Two versions leave out a zero and two do not put it back, in each direction.
    assert_eq!(changes, 8);
}

#[test]
fn a_type_without_a_zero_can_become_an_option() {
    assert!(refused_places(&nonzero::VERSION, &optional::VERSION).is_empty());
}
