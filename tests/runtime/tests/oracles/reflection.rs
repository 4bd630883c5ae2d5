//! What gRPC's reflection sends, compared with what protox compiles from the `.proto` text.

use futures_util::StreamExt;
use prost::Message as _;
use prost_reflect::DescriptorPool;
use prost_types::{FileDescriptorProto, FileDescriptorSet};
use tokio::net::TcpListener;
use traitwire::schema::grpc::Package;
use traitwire::{Base64, RpcResult, RpcStream, stream};

use crate::common::soon;
use crate::lab::{Described, LAB_SERVICE};
use crate::{oracle, shapes};

/// A part of the foreign service.
#[traitwire::service(grpc = "grpc.reflection.v1")]
trait ServerReflection: Send + Sync {
    async fn server_reflection_info(&self, requests: RpcStream<Symbol>) -> RpcResult<RpcStream<Reflected>>;
}

#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
struct Symbol {
    #[schemars(extend("x-field" = 4))]
    name: String,
}

#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
struct Reflected {
    #[schemars(extend("x-field" = 4))]
    files: (Vec<Base64>,),
}

#[tokio::test]
async fn reflection_sends_the_descriptors_that_the_text_compiles_to() {
    for service in [shapes::SERVICE, &LAB_SERVICE] {
        let package = Package::all(&[service]).unwrap().remove(0);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let reflection = ServerReflectionStub::connect_grpc(&format!("http://{}", listener.local_addr().unwrap()));
        tokio::spawn(traitwire::serve(listener, Described(service), std::future::pending()));
        let asked = reflection.server_reflection_info(stream::iter([Symbol { name: package.tables[0].path() }]));
        let files = soon(asked.await.unwrap().next()).await.unwrap().unwrap().files.0;
        let file = files.iter().map(|file| FileDescriptorProto::decode(&file[..]).unwrap()).collect();
        let ours = DescriptorPool::from_file_descriptor_set(FileDescriptorSet { file }).unwrap();
        let [ours, theirs] = [ours, oracle::compile(&package)].map(|pool| FileDescriptorProto {
            source_code_info: None,
            ..pool.get_file_by_name(&package.path()).unwrap().file_descriptor_proto().clone()
        });
        ours.message_type.iter().zip(&theirs.message_type).for_each(|(ours, theirs)| assert_eq!(ours, theirs));
        assert_eq!(ours, theirs);
    }
}

#[tokio::test]
async fn reflection_finds_values_of_enums_oneofs_and_nested_messages() {
    let pool = oracle::compile(&Package::all(&[shapes::SERVICE]).unwrap()[0]);
    let mut names = Vec::new();
    for message in pool.all_messages() {
        names.extend(message.oneofs().map(|it| it.full_name().to_owned()).chain([message.full_name().to_owned()]));
    }
    pool.all_enums().for_each(|it| names.extend(it.values().map(|value| value.full_name().to_owned())));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let reflection = ServerReflectionStub::connect_grpc(&format!("http://{}", listener.local_addr().unwrap()));
    tokio::spawn(traitwire::serve(listener, Described(shapes::SERVICE), std::future::pending()));
    let symbols = stream::iter(names.clone().into_iter().map(|name| Symbol { name }));
    let mut answers = reflection.server_reflection_info(symbols).await.unwrap();
    for name in names {
        assert!(soon(answers.next()).await.unwrap().is_ok(), "{name}");
    }
}
