//! Coalescing with a network that holds every request until the test answers it: what calls share, and what each keeps
//! for itself.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::limits::CoalesceLimits;
use crate::call::{Call, TIMEOUT_MS, TRACEPARENT};
use crate::error::{RpcError, RpcResult};
use crate::network::{BodyChunks, Network};
use crate::transport::{HttpTransport, Transport};

/// Passes every request to the test.
struct Held(mpsc::UnboundedSender<Exchanged>);

/// A request that waits for its response.
struct Exchanged {
    path: String,
    headers: HeaderMap,
    body: Value,
    respond: oneshot::Sender<Response<BodyChunks>>,
}

#[async_trait]
impl Network for Held {
    async fn exchange(&self, request: Request<Bytes>) -> RpcResult<Response<BodyChunks>> {
        let (respond, response) = oneshot::channel();
        let (parts, body) = request.into_parts();
        let body = serde_json::from_slice(&body).unwrap();
        let path = parts.uri.path().to_owned();
        self.0.send(Exchanged { path, headers: parts.headers, body, respond }).unwrap();
        response.await.map_err(|_| RpcError::unavailable("the connection broke"))
    }
}

impl Exchanged {
    /// The calls of a batch, or the single call.
    fn calls(&self) -> Vec<Value> {
        if self.path == "/"
            && let Some(calls) = self.body.as_array()
        {
            return calls.clone();
        }
        vec![self.body.clone()]
    }

    /// The value of `key` in the arguments of each call.
    fn values(&self, key: &str) -> Vec<Value> {
        let of = |call: &Value| call.get("params").unwrap_or(call)[key].clone();
        self.calls().iter().map(of).collect()
    }

    /// Begins the response. The returned sender takes the body.
    fn begin(self) -> mpsc::UnboundedSender<RpcResult<Bytes>> {
        let (pieces, coming) = mpsc::unbounded_channel();
        self.respond.send(Response::new(coming)).unwrap();
        pieces
    }

    /// Answers every call.
    fn answer(self) {
        let calls = self.calls();
        let is_batch = self.path == "/";
        let pieces = self.begin();
        let replies: Vec<Value> =
            calls.iter().map(|call| json!({"jsonrpc": "2.0", "id": call["id"], "result": true})).collect();
        let body = if is_batch { Value::from(replies).to_string() } else { "true".to_owned() };
        pieces.send(Ok(Bytes::from(body))).unwrap();
    }
}

/// A transport that has as many requests under way as it may, so that further calls queue.
struct Busy {
    transport: Arc<HttpTransport>,
    requests: mpsc::UnboundedReceiver<Exchanged>,
    /// The requests that keep the transport busy.
    first: Vec<Exchanged>,
}

impl Busy {
    async fn new() -> Self {
        let (sender, requests) = mpsc::unbounded_channel();
        let limits = CoalesceLimits::default().min_batch_calls(1_024);
        let busy_exchanges = limits.max_inflight_batches + 1;
        let transport = Arc::new(HttpTransport::with_network(Arc::new(Held(sender)), limits));
        let mut busy = Self { transport, requests, first: Vec::new() };
        for _ in 0..busy_exchanges {
            busy.send(Call::new("busy", "{}"));
            let held = busy.next().await;
            busy.first.push(held);
        }
        busy
    }

    /// Sends a call from a task of its own.
    fn send(&self, call: Call) -> JoinHandle<RpcResult<Bytes>> {
        let sent = {
            let transport = Arc::clone(&self.transport);
            async move { transport.send(call).await }
        };
        tokio::spawn(sent)
    }

    async fn next(&mut self) -> Exchanged {
        tokio::time::timeout(Duration::from_secs(60), self.requests.recv()).await.unwrap().unwrap()
    }
}

fn call_number(number: u64) -> Call {
    Call::new("count", json!({ "number": number }).to_string())
}

/// Calls whose headers differ in any way never share a request. Otherwise a server would take one caller for another.
#[tokio::test(start_paused = true)]
async fn calls_with_different_headers_never_share_a_request() {
    let header = HeaderName::from_static;
    let kinds: Vec<Vec<(HeaderName, &str)>> = vec![
        vec![],
        vec![(header("authorization"), "Bearer a")],
        vec![(header("authorization"), "Bearer b")],
        vec![(header("authorization"), "Bearer a"), (header("x-tenant"), "1")],
        vec![(header("authorization"), "Bearer a"), (header("x-tenant"), "2")],
        vec![(header("x-tenant"), "Bearer a")],
        vec![(header("authorization"), "Bearer a"), (header("authorization"), "Bearer b")],
        vec![(header("authorization"), "Bearer b"), (header("authorization"), "Bearer a")],
    ];
    let mut busy = Busy::new().await;
    let mut sent = Vec::new();
    for number in 0..64_usize {
        let kind = number * 7 / 3 % kinds.len();
        let mut call = call_number(u64::try_from(kind).unwrap());
        let headers = Arc::make_mut(&mut call.headers);
        for (name, value) in &kinds[kind] {
            headers.append(name, HeaderValue::from_static(value));
        }
        sent.push(busy.send(call));
    }
    let mut arrived = 0;
    while arrived < sent.len() {
        let request = busy.next().await;
        for kind in request.values("number") {
            let kind = usize::try_from(kind.as_u64().unwrap()).unwrap();
            for name in ["authorization", "x-tenant"] {
                let own = kinds[kind].iter().filter(|(of, _)| of == name).map(|(_, value)| *value);
                assert!(request.headers.get_all(name).iter().eq(own), "{name} of a call of kind {kind}");
            }
            arrived += 1;
        }
        request.answer();
    }
    for call in sent {
        assert_eq!(call.await.unwrap().unwrap(), "true");
    }
}

/// Each call of a batch keeps its own trace, and a call without one does not get another call's.
#[tokio::test(start_paused = true)]
async fn calls_of_a_batch_keep_their_own_traces() {
    let mut busy = Busy::new().await;
    let traces = [Some("00-a-b-01"), None, Some("00-c-d-00"), None];
    for (number, trace) in (0..).zip(traces) {
        let mut call = call_number(number);
        if let Some(trace) = trace {
            call.set_header(TRACEPARENT.clone(), HeaderValue::from_static(trace));
        }
        busy.send(call);
        tokio::task::yield_now().await;
    }
    // A trace that is not text cannot be written as JSON, so its call is sent alone, with a header.
    let mut odd = call_number(9);
    odd.set_header(TRACEPARENT.clone(), HeaderValue::from_bytes(b"00-\xff").unwrap());
    busy.send(odd.clone());
    let request = busy.next().await;
    assert_eq!(request.headers.get(&TRACEPARENT), None);
    let carried: Vec<_> = request.calls().iter().map(|call| call["traceparent"].as_str().map(str::to_owned)).collect();
    assert_eq!(carried, traces.map(|trace| trace.map(str::to_owned)));
    let request = busy.next().await;
    assert_eq!(request.headers.get(&TRACEPARENT), odd.headers.get(&TRACEPARENT));
}

/// The headers carry the latest deadline of all calls. A call with an earlier one carries its own.
#[tokio::test(start_paused = true)]
async fn a_batch_has_the_latest_deadline_and_each_call_its_own() {
    let mut busy = Busy::new().await;
    for all in [[Some(5_000), Some(60_000), Some(1_000), Some(60_000)], [Some(5_000), None, Some(1_000), None]] {
        let now = Instant::now();
        for (number, ms) in (0..).zip(all) {
            let mut call = call_number(number);
            call.deadline = ms.map(|ms| now + Duration::from_millis(ms));
            busy.send(call);
        }
        let request = busy.next().await;
        let passed = u64::try_from(now.elapsed().as_millis()).unwrap();
        let latest = all.iter().copied().reduce(|a, b| Some(a?.max(b?))).flatten();
        let header = request.headers.get(&TIMEOUT_MS).map(|ms| ms.to_str().unwrap().parse::<u64>().unwrap());
        assert_eq!(header, latest.map(|ms: u64| ms - passed));
        assert_eq!(request.calls().len(), all.len());
        for (call, ms) in request.calls().iter().zip(all) {
            let own = if ms == latest { None } else { ms.map(|ms| ms - passed) };
            assert_eq!(call["timeout_ms"].as_u64(), own, "{call}");
        }
    }
}

/// The transport ends each call at its own deadline, whether it is queued or under way. A reply that comes after that
/// reaches nobody else.
#[tokio::test(start_paused = true)]
async fn each_call_ends_at_its_own_deadline() {
    let mut busy = Busy::new().await;
    let now = Instant::now();
    let [third, first, last, second] = [300, 0, 60_000, 20]
        .map(|ms| busy.send(Call { deadline: Some(now + Duration::from_millis(ms)), ..call_number(ms) }));
    for (call, ms) in [(first, 0), (second, 20), (third, 300)] {
        assert_eq!(call.await.unwrap().unwrap_err().code().as_str(), "deadline_exceeded");
        assert_eq!(now.elapsed(), Duration::from_millis(ms));
    }
    let late = busy.next().await;
    assert_eq!(late.values("number"), [json!(300), json!(60_000), json!(20)]);
    let others: Vec<_> = (0..4).map(|number| busy.send(call_number(number))).collect();
    let broken = busy.next().await;
    late.answer();
    assert_eq!(last.await.unwrap().unwrap(), "true");
    drop(broken);
    for call in others {
        assert_eq!(call.await.unwrap().unwrap_err().message(), "the connection broke");
    }
}

/// Calls whose caller has given up while they were queued are not sent.
#[tokio::test(start_paused = true)]
async fn abandoned_calls_in_the_queue_are_not_sent() {
    let mut busy = Busy::new().await;
    let sent: Vec<_> = (0..32).map(|number| busy.send(call_number(number))).collect();
    tokio::task::yield_now().await;
    let (stay, leave): (Vec<_>, Vec<_>) = (0..).zip(sent).partition(|(number, _)| number % 4 == 1);
    for (_, call) in leave {
        call.abort();
    }
    let request = busy.next().await;
    let numbers: Vec<_> = stay.iter().map(|(number, _)| json!(number)).collect();
    assert_eq!(request.values("number"), numbers);
    request.answer();
    for (_, call) in stay {
        call.await.unwrap().unwrap();
    }
    busy.first.drain(..).for_each(Exchanged::answer);
    // The same holds if all callers in the queue have given up.
    let sent: Vec<_> = (0..8).map(|number| busy.send(call_number(number))).collect();
    sent.iter().for_each(JoinHandle::abort);
    for call in sent {
        // This only waits until the aborted task has ended.
        let _ = call.await;
    }
    let last = busy.send(call_number(99));
    let request = busy.next().await;
    assert_eq!(request.values("number"), [json!(99)]);
    request.answer();
    last.await.unwrap().unwrap();
}

/// A request is cancelled when its last caller gives up, and not before.
#[tokio::test(start_paused = true)]
async fn a_request_is_cancelled_with_its_last_caller() {
    for (alone, begun) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut busy = Busy::new().await;
        let calls = if alone { 1 } else { 8 };
        let mut sent: Vec<_> = (0..calls).map(|number| busy.send(call_number(number))).collect();
        let mut request = busy.next().await;
        assert_eq!(request.calls().len(), sent.len());
        let last = sent.remove(sent.len() / 2);
        sent.iter().for_each(JoinHandle::abort);
        // Virtual time only passes when no task can run, so everything has happened by then.
        tokio::time::sleep(Duration::from_millis(1)).await;
        if begun {
            let pieces = request.begin();
            pieces.send(Ok(Bytes::from_static(b"["))).unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
            assert!(!pieces.is_closed(), "a caller still waits");
            last.abort();
            pieces.closed().await;
        } else {
            assert!(!request.respond.is_closed(), "a caller still waits");
            last.abort();
            request.respond.closed().await;
        }
    }
}

/// The body is read to its end even after all callers have their replies, so that the connection can be reused.
#[tokio::test(start_paused = true)]
async fn a_body_is_read_to_its_end() {
    let mut busy = Busy::new().await;
    let sent: Vec<_> = (0..3).map(|number| busy.send(call_number(number))).collect();
    let pieces = busy.next().await.begin();
    // The caller of the second call gives up, and its reply arrives all the same.
    sent[1].abort();
    tokio::time::sleep(Duration::from_millis(1)).await;
    for (id, comma) in [(0, "["), (1, ","), (2, ",")] {
        let reply = json!({"jsonrpc": "2.0", "id": id, "result": true});
        pieces.send(Ok(Bytes::from(format!("{comma}{reply}")))).unwrap();
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(!pieces.is_closed(), "the end of the body has not arrived");
}

/// The server reads exactly the name that the client was given. Names that do not fit into a path are sent in JSON.
#[tokio::test(start_paused = true)]
async fn names_that_do_not_fit_into_a_path_are_sent_in_json() {
    let (sender, mut requests) = mpsc::unbounded_channel();
    let names = ["plain.name_1-x", "a/b", "a b", "a?b", "a#b", "%41", "é", "..", "", "_x", "a\"b", "/x"];
    for limits in [CoalesceLimits::disabled(), CoalesceLimits::default()] {
        let transport = HttpTransport::with_network(Arc::new(Held(sender.clone())), limits);
        for name in names {
            let sent = transport.send(Call::new(name, "{}"));
            let answer = async {
                let request: Exchanged = requests.recv().await.unwrap();
                let found = match request.path.as_str() {
                    "/" => request.calls()[0]["method"].as_str().unwrap().to_owned(),
                    path => path[1..].to_owned(),
                };
                request.answer();
                found
            };
            let (reply, found) = tokio::join!(sent, answer);
            assert_eq!((found.as_str(), reply.unwrap()), (name, Bytes::from("true")));
        }
    }
}

/// A reply over the limit is refused, whether it comes alone or in a batch.
#[tokio::test(start_paused = true)]
async fn a_reply_over_the_limit_is_refused() {
    let (sender, mut requests) = mpsc::unbounded_channel();
    let limits = CoalesceLimits::default().max_reply_bytes(1_000);
    let transport = HttpTransport::with_network(Arc::new(Held(sender)), limits);
    let mut errors = BTreeMap::new();
    for name in ["alone", "not plain"] {
        let sent = transport.send(Call::new(name, "{}"));
        let answer = async {
            let pieces = requests.recv().await.unwrap().begin();
            pieces.send(Ok(Bytes::from_static(b"[{\"id\":0,\"result\":\""))).unwrap();
            while pieces.send(Ok(Bytes::from(vec![b'x'; 100]))).is_ok() {
                tokio::task::yield_now().await;
            }
        };
        let (reply, ()) = tokio::join!(sent, answer);
        errors.insert(name, reply.unwrap_err().code().as_str());
    }
    assert_eq!(errors, BTreeMap::from([("alone", "resource_exhausted"), ("not plain", "resource_exhausted")]));
}

/// Runtimes may share a client. One that stands still does not keep the calls of another from ending.
#[test]
fn a_deadline_does_not_depend_on_another_runtime() {
    let [still, running] = [(); 2]
        .map(|()| tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap());
    let busy = still.block_on(Busy::new());
    let _queued = {
        let _entered = still.enter();
        busy.transport.send(call_number(1))
    };
    running.block_on(async {
        let call = Call { deadline: Some(Instant::now() + Duration::from_secs(1)), ..call_number(2) };
        assert!(tokio::time::timeout(Duration::from_secs(2), busy.transport.send(call)).await.unwrap().is_err());
    });
}

#[tokio::test(start_paused = true)]
async fn few_calls_are_spread_over_two_requests_and_many_over_all() {
    for (calls, expected) in [(16, &[8, 8][..]), (60, &[20, 20, 20])] {
        let (sender, mut requests) = mpsc::unbounded_channel();
        let transport = HttpTransport::with_network(Arc::new(Held(sender)), CoalesceLimits::default());
        // As after a batch, so that the first calls do not leave alone.
        transport.batcher.state().last_batch_calls = 2;
        let _sent: Vec<_> = (0..calls).map(|number| transport.send(call_number(number))).collect();
        let mut held = Vec::new();
        for _ in expected {
            held.push(requests.recv().await.unwrap());
        }
        assert_eq!(held.iter().map(|request| request.calls().len()).collect::<Vec<_>>(), expected);
    }
}
