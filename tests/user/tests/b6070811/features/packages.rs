//! FROZEN: never edit. The options of a service that name its packages in other languages.

use traitwire::{HttpServer, RpcResult};

#[traitwire::service(
    prefix = "shop",
    grpc = "shop.v1",
    go_package = "example.com/shop/v1;shopv1",
    java_package = "com.example.shop.v1",
    csharp_namespace = "Example.Shop.V1"
)]
trait Shop: Send + Sync {
    async fn price(&self, #[rpc(field = 1)] item: String) -> RpcResult<u64> {
        Ok(item.len() as u64)
    }
}

impl Shop for () {}

#[tokio::test]
async fn the_options_reach_the_proto_file() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let directory = format!("http://{}/_schema/grpc", listener.local_addr().unwrap());
    tokio::spawn(HttpServer::new(ShopServer::new(())).serve(listener, std::future::pending()));
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let page = async |url: &str| http.get(url).send().await.unwrap().text().await.unwrap();

    let files = page(&directory).await;
    let name = files.lines().find(|name| name.starts_with("shop") && name.ends_with(".proto")).unwrap();
    let file = page(&format!("{directory}/{name}")).await;
    for option in [
        r#"option go_package = "example.com/shop/v1;shopv1";"#,
        r#"option java_package = "com.example.shop.v1";"#,
        r#"option java_multiple_files = true;"#,
        r#"option csharp_namespace = "Example.Shop.V1";"#,
    ] {
        assert!(file.contains(option), "{option} is missing in:\n{file}");
    }
}
