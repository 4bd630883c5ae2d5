//! A complete service in one file: the trait, a server, a client and the schema. `cargo run --example greeter` calls
//! the service once, prints how other programs can call it, and serves until Ctrl-C.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::RpcResult;

/// Greets people.
#[traitwire::service(prefix = "greeter", validate)]
pub trait Greeter: Send + Sync {
    /// Greets somebody by name.
    #[rpc(read_only, timeout = "1s")]
    async fn greet(&self, args: Person) -> RpcResult<Greeting>;
}

/// The person to greet.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Person {
    /// The person's name.
    #[schemars(length(max = 200))]
    pub name: String,
}

/// A greeting.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Greeting {
    /// The complete sentence.
    pub text: String,
}

struct Friendly;

#[traitwire::service]
impl Greeter for Friendly {
    async fn greet(&self, args: Person) -> RpcResult<Greeting> {
        Ok(Greeting { text: format!("Hello, {}!", args.name) })
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let stop = async {
        let _ = tokio::signal::ctrl_c().await;
    };
    let serving = tokio::spawn(traitwire::serve(listener, GreeterServer::new(Friendly), stop));
    let greeter = GreeterStub::connect(&url);
    println!("{}", greeter.greet(Person { name: "Ada".to_owned() }).await?.text);
    let catalogue = traitwire_schema::Catalogue::new(&[&GREETER_SERVICE])?;
    println!("{}", catalogue.show("greeter.greet", &url).unwrap_or_default());
    serving.await??;
    Ok(())
}

#[tokio::test]
async fn the_server_holds() {
    traitwire::check_server(|| GreeterServer::new(Friendly)).await;
}
