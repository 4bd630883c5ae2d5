//! Without the feature `tls`, a client says what an `https://` URL needs.

use traitwire::RpcClient;

#[tokio::test]
async fn an_https_url_names_the_missing_feature() {
    let client = RpcClient::builder("https://localhost").build();
    let error = client.try_call::<_, ()>("ping", &()).await.unwrap_err();
    assert!(error.message().contains("feature `tls`"), "{error}");
}
