//! tonic uses the store. The arguments are a URL, the file of an authority, and a token. The last two are empty without
//! TLS.

#[allow(warnings, clippy::all)]
mod kv {
    tonic::include_proto!("traitwire.kv.v1");
}
#[allow(warnings, clippy::all)]
mod member {
    tonic::include_proto!("traitwire.member.v1");
}

use kv::{Condition, GetRequest, KeyRange, Operation, OperationPut, PutRequest, Txn, WatchRequest, operation};
use member::{MemberErr, MemberErrNoMember, MemberIdArgs, member_err};
use prost::Message as _;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [url, authority, token] = [1, 2, 3].map(|place| std::env::args().nth(place).unwrap_or_default());
    let mut endpoint = Endpoint::from_shared(url)?;
    if !authority.is_empty() {
        let authority = Certificate::from_pem(std::fs::read(authority)?);
        endpoint = endpoint.tls_config(ClientTlsConfig::new().ca_certificate(authority))?;
    }
    let channel = tonic::service::interceptor::InterceptedService::new(
        endpoint.connect().await?,
        |mut request: tonic::Request<()>| {
            if !token.is_empty() {
                request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().expect("it is ASCII"));
            }
            Ok(request)
        },
    );

    let mut store = kv::kv_client::KvClient::new(channel.clone());
    let key = || "tonic".to_owned();
    let put = PutRequest { key: key(), value: "blue".to_owned(), ..PutRequest::default() };
    assert_eq!(store.put(put).await?.get_ref().version, 1);
    assert_eq!(store.get(GetRequest { key: key() }).await?.get_ref().value, "blue");
    let ranges = vec![KeyRange { prefix: Some(key()), ..KeyRange::default() }];
    let watch = WatchRequest { ranges, initial: true, ..WatchRequest::default() };
    let mut items = kv::kv_watch_client::KvWatchClient::new(channel.clone()).watch(watch).await?.into_inner();
    let put = operation::Variant::Put(OperationPut { key: key(), value: "green".to_owned(), lease: None });
    let r#if = vec![Condition { key: key(), version: Some(1), ..Condition::default() }];
    let txn = Txn { r#if, then: vec![Operation { variant: Some(put) }], ..Txn::default() };
    assert!(store.txn(txn).await?.get_ref().succeeded);
    while !items.message().await?.ok_or("the watch has ended")?.changes.iter().any(|it| it.value() == "green") {}

    let refused = member::members_client::MembersClient::new(channel).remove(MemberIdArgs { id: 99 }).await;
    let status = tonic_types::Status::decode(refused.expect_err("there is no such member").details())?;
    let typed = status.details.iter().find(|it| it.type_url.ends_with("/traitwire.member.v1.MemberErr"));
    let typed = MemberErr::decode(&typed.ok_or("there is no typed error")?.value[..])?;
    assert!(matches!(typed.variant, Some(member_err::Variant::NoMember(MemberErrNoMember { id: 99, .. }))));
    Ok(())
}
