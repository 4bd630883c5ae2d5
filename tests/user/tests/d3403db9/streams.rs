//! FROZEN: never edit. Streams from the caller, with single replies and with streams of replies.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::stream::{self, StreamExt};
use traitwire::{RpcClient, RpcError, RpcResult, RpcStream, ServiceError};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Word {
    text: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, ServiceError)]
enum TextError {
    #[rpc(code = "invalid_argument")]
    Empty,
    #[rpc(transparent)]
    Call(RpcError),
}

#[traitwire::service(prefix = "text")]
trait Text: Send + Sync {
    async fn sum(&self, numbers: RpcStream<u32>) -> RpcResult<u64>;

    async fn first(&self, words: RpcStream<Word>) -> Result<Word, TextError>;

    async fn lengths(&self, words: RpcStream<Word>) -> RpcResult<RpcStream<usize>>;

    async fn rest(&self, words: RpcStream<Word>) -> Result<RpcStream<Word>, TextError>;
}

struct Editor;

#[traitwire::service]
impl Text for Editor {
    async fn sum(&self, mut numbers: RpcStream<u32>) -> RpcResult<u64> {
        let mut sum = 0;
        while let Some(number) = numbers.next().await {
            sum += u64::from(number?);
        }
        Ok(sum)
    }

    async fn first(&self, mut words: RpcStream<Word>) -> Result<Word, TextError> {
        Ok(words.next().await.ok_or(TextError::Empty)??)
    }

    async fn lengths(&self, words: RpcStream<Word>) -> RpcResult<RpcStream<usize>> {
        Ok(Box::pin(words.map(|word| Ok(word?.text.len()))))
    }

    async fn rest(&self, mut words: RpcStream<Word>) -> Result<RpcStream<Word>, TextError> {
        words.next().await.ok_or(TextError::Empty)??;
        Ok(words)
    }
}

fn word(text: &str) -> Word {
    Word { text: text.to_owned() }
}

async fn use_every_method(text: &dyn Text) {
    let words = || stream::iter([word("one"), word("three")]);
    assert_eq!(text.sum(stream::iter([20, 22])).await, Ok(42));
    assert_eq!(text.first(words()).await, Ok(word("one")));
    assert_eq!(text.first(stream::iter([])).await, Err(TextError::Empty));
    assert_eq!(text.lengths(words()).await.unwrap().collect::<Vec<_>>().await, [Ok(3), Ok(5)]);
    assert_eq!(text.rest(words()).await.unwrap().collect::<Vec<_>>().await, [Ok(word("three"))]);
    assert_eq!(text.rest(stream::iter([])).await.err(), Some(TextError::Empty));
}

#[tokio::test]
async fn callers_send_streams_in_process_and_over_http() {
    use_every_method(&std::sync::Arc::new(Editor)).await;
    use_every_method(&TextStub::new(RpcClient::in_process(TextServer::new(Editor)))).await;

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(traitwire::serve(listener, TextServer::new(Editor), std::future::pending()));
    use_every_method(&TextStub::connect(url)).await;
}

#[test]
fn the_descriptor_names_the_streams_from_callers() {
    assert_eq!(TEXT_SERVICE.extensions().client_streams(), ["text.sum", "text.first", "text.lengths", "text.rest"]);
    assert!(!TextStub::SUM.is_stream() && TextStub::LENGTHS.is_stream());
}
