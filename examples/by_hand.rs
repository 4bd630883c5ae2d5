//! One implementation behind two servers: the generated one, and one that is written by hand.
//! `cargo run --example by_hand` calls both through the generated stub.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcClient, RpcError, RpcResult, Server};

/// Greets people.
#[traitwire::service(prefix = "greeter")]
trait Greeter: Send + Sync {
    /// Greets somebody by name.
    async fn greet(&self, args: Person) -> RpcResult<String>;
}

/// The person to greet.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Person {
    /// The person's name.
    name: String,
}

struct Friendly;

#[traitwire::service]
impl Greeter for Friendly {
    async fn greet(&self, args: Person) -> RpcResult<String> {
        // The server that is written by hand has no option `validate`.
        if args.name.len() > 200 {
            return Err(RpcError::invalid_argument("`name` must have at most 200 bytes"));
        }
        Ok(format!("Hello, {}!", args.name))
    }
}

struct ByHand(Friendly);

impl ByHand {
    async fn respond(&self, name: &str, args: &str) -> RpcResult<String> {
        match name {
            "greeter.greet" => {
                let person = serde_json::from_str(args).map_err(|error| RpcError::invalid_argument(error.to_string()));
                let reply = self.0.greet(person?).await?;
                serde_json::to_string(&reply).map_err(|error| RpcError::internal(error.to_string()))
            }
            _ => Err(RpcError::unimplemented(format!("there is no method `{name}`"))),
        }
    }
}

#[traitwire::async_trait]
impl Server for ByHand {
    async fn dispatch(&self, name: &str, args: String) -> String {
        match self.respond(name, &args).await {
            Ok(reply) => reply,
            Err(error) => serde_json::to_string(&error).expect("an error can be written as JSON"),
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> RpcResult<()> {
    let generated = RpcClient::in_process(GreeterServer::new(Friendly));
    let by_hand = RpcClient::in_process(ByHand(Friendly));
    for (server, client) in [("generated", generated), ("by hand", by_hand)] {
        let greeting = GreeterStub::new(client).greet(Person { name: "Ada".to_owned() }).await?;
        println!("{server}: {greeting}");
    }
    Ok(())
}

#[tokio::test]
async fn the_server_holds() {
    traitwire::check_server(|| GreeterServer::new(Friendly)).await;
}
