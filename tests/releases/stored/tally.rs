//! The field numbers of gRPC that d3403db9 has recorded. They are not in the order of the parameters.

use std::collections::BTreeMap;

use traitwire::{HttpServer, Services};

use super::serve;

#[traitwire::service(
    prefix = "tally",
    replicated,
    grpc = "tally.v1",
    numbers = "../fixtures/d3403db9/stored/numbers.json"
)]
trait Tally {
    fn add(&mut self, by: u32, name: String) -> u32;
}

impl Tally for BTreeMap<String, u32> {
    fn add(&mut self, by: u32, name: String) -> u32 {
        *self.entry(name).and_modify(|count| *count += by).or_insert(by)
    }
}

#[tokio::test]
async fn a_call_has_the_recorded_numbers() {
    let url = serve(HttpServer::new(Services::new().mount(TallyServer::local(BTreeMap::new())))).await;
    let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    // Field 1 is the name, and field 3 the amount.
    let request: &[u8] = b"\x0a\x01a\x18\x07";
    let call = http.post(format!("{url}/tally.v1.Tally/Add")).header("content-type", "application/proto").body(request);
    assert_eq!(call.send().await.unwrap().bytes().await.unwrap(), b"\x08\x07"[..]);
}
