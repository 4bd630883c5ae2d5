//! The table of calls without a connection: whose reply is whose, and what becomes of those that nobody wants.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::task::Waker;

use futures_util::FutureExt;
use serde_json::{Value, json};
use tokio::time::advance;

use super::calls::Task;
use super::*;
use crate::call::deadline_after;
use crate::error::{Executed, RpcError};
use crate::transport::CoalesceLimits;

fn begin(calls: &Arc<Calls>, call: &Call) -> PendingReply<Calls> {
    calls.begin(call, None).unwrap().unwrap()
}

fn call(name: &str) -> Call {
    Call::new(name.to_owned(), format!(r#"{{"name":"{name}"}}"#))
}

/// The calls that are sent next.
fn sent(calls: &Calls) -> Value {
    match calls.next_task(Waker::noop()) {
        Task::Send(text) => serde_json::from_slice(&text).unwrap(),
        Task::Wait(_) => json!("nothing"),
        Task::End => json!("the end"),
    }
}

fn deliver(calls: &Calls, text: String) -> RpcResult<()> {
    let bytes = Bytes::from(text);
    calls.deliver(std::str::from_utf8(&bytes).unwrap(), &bytes)
}

/// Answers requests with their names.
fn answer(calls: &Calls, requests: &Value) {
    let reply = |request: &Value| json!({ "jsonrpc": "2.0", "id": request["id"], "result": request["method"] });
    let replies: Vec<_> = requests.as_array().unwrap().iter().map(reply).collect();
    deliver(calls, json!(replies).to_string()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn calls_share_messages_and_those_withdrawn_in_time_are_not_sent() {
    let calls = Calls::new(CoalesceLimits::default());
    let first = begin(&calls, &call("a"));
    let second = begin(&calls, &call("b"));
    let third = begin(&calls, &call("c"));
    drop(second);
    let requests = sent(&calls);
    assert_eq!(requests.as_array().unwrap().iter().map(|it| &it["method"]).collect::<Vec<_>>(), ["a", "c"]);
    // Only now is the id of the call that was not sent free again.
    let fourth = begin(&calls, &call("d"));
    let more = sent(&calls);
    assert_eq!(more[0]["id"], 1);
    answer(&calls, &more);
    answer(&calls, &requests);
    assert_eq!(first.await.unwrap(), r#""a""#);
    assert_eq!(third.await.unwrap(), r#""c""#);
    assert_eq!(fourth.await.unwrap(), r#""d""#);

    // A message of withdrawn calls is not sent at all.
    drop((begin(&calls, &call("e")), begin(&calls, &call("f"))));
    assert_eq!(sent(&calls), "nothing");
}

#[tokio::test(start_paused = true)]
async fn a_call_that_joins_an_older_message_gains_no_time() {
    let calls = Calls::new(CoalesceLimits::default());
    let _first = begin(&calls, &call("a"));
    advance(Duration::from_millis(300)).await;
    let _second = begin(&calls, &Call { deadline: deadline_after(Duration::from_millis(500)), ..call("b") });
    assert_eq!(sent(&calls)[1]["timeout_ms"], 500);
}

/// An id is not given to another call while the server may still answer the old one.
#[tokio::test(start_paused = true)]
async fn a_late_reply_never_reaches_another_caller() {
    let calls = Calls::new(CoalesceLimits::default());
    let abandoned = begin(&calls, &call("old"));
    let late = begin(&calls, &Call { deadline: deadline_after(Duration::from_millis(500)), ..call("late") });
    let requests = sent(&calls);
    drop(abandoned);
    advance(Duration::from_millis(600)).await;
    assert_eq!(calls.expire(), None);
    let error = late.await.unwrap_err();
    assert_eq!((error.code(), error.executed()), (Code::DeadlineExceeded, Executed::Unknown));
    assert_eq!(sent(&calls)["params"], json!({ "calls": [0, 1] }), "the server can stop working on them");
    let new = begin(&calls, &call("new"));
    let more = sent(&calls);
    assert_eq!(more[0]["id"], 2);
    answer(&calls, &requests);
    answer(&calls, &more);
    assert_eq!(new.await.unwrap(), r#""new""#);
    let ids: Vec<_> = (0..3).map(|_| begin(&calls, &call("x"))).collect();
    assert_eq!(sent(&calls).as_array().unwrap().iter().map(|it| it["id"].as_u64().unwrap()).max(), Some(2));
    drop(ids);
}

#[tokio::test(start_paused = true)]
async fn a_broken_connection_says_which_calls_were_sent() {
    let calls = Calls::new(CoalesceLimits::default());
    let first = begin(&calls, &call("sent"));
    sent(&calls);
    let second = begin(&calls, &call("queued"));
    let too_late = begin(&calls, &Call { deadline: deadline_after(Duration::ZERO), ..call("late") });
    calls.expire();
    calls.fail(&RpcError::unavailable("the cable is cut"));
    let outcome = |result: RpcResult<Bytes>| result.map_err(|error| (error.code(), error.executed())).unwrap_err();
    assert_eq!(outcome(first.await), (Code::Unavailable, Executed::Unknown));
    assert_eq!(outcome(second.await), (Code::Unavailable, Executed::No));
    assert_eq!(outcome(too_late.await), (Code::DeadlineExceeded, Executed::No));
    assert!(calls.begin(&call("next"), None).is_none(), "it must go elsewhere");
}

/// A server that is silent for long may be unreachable on this connection alone.
#[tokio::test(start_paused = true)]
async fn a_silent_connection_gets_no_more_calls() {
    let calls = Calls::new(CoalesceLimits::default());
    let answered = begin(&calls, &call("answered"));
    let requests = sent(&calls);
    advance(Duration::from_secs(9)).await;
    answer(&calls, &requests);
    answered.await.unwrap();
    let unanswered = begin(&calls, &call("unanswered"));
    sent(&calls);
    drop(begin(&calls, &call("never sent")));
    assert!(!calls.is_closed());
    advance(Duration::from_secs(2)).await;
    drop(unanswered);
    assert!(calls.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_closed_connection_ends_after_the_last_reply() {
    let calls = Calls::new(CoalesceLimits::default().max_queued_calls(1));
    let only = begin(&calls, &call("only"));
    let refused = calls.begin(&call("another"), None).unwrap().unwrap_err();
    assert!(refused.message().contains("1 calls wait"), "{refused}");
    calls.close_if_idle();
    assert!(!calls.is_closed());
    calls.close();
    let requests = sent(&calls);
    assert_eq!(sent(&calls), "nothing");
    answer(&calls, &requests);
    assert_eq!(sent(&calls), "the end");
    only.await.unwrap();
}

#[test]
fn invalid_messages_are_refused() {
    for text in ["", "{}", "[", "7", r#"[{"id":0,"result":1}]"#, r#"[{"id":null,"error":{"code":-1,"message":"no"}}]"#]
    {
        assert!(deliver(&Calls::new(CoalesceLimits::default()), text.to_owned()).is_err(), "{text}");
    }
}

/// Whatever callers and the server do, and in whatever order, every caller gets its own reply.
#[test]
fn random_orders_mix_nothing_up() {
    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let calls = Calls::new(CoalesceLimits::default().max_batch_calls(3));
        let mut waiting = BTreeMap::new();
        let mut at_server: Vec<Value> = Vec::new();
        for step in 0..200 {
            match random.u8(..6) {
                0 | 1 => drop(waiting.insert(step, begin(&calls, &call(&format!("call{step}"))))),
                2 => {
                    let given_up = random.choice(waiting.keys().copied().collect::<Vec<_>>());
                    given_up.and_then(|step| waiting.remove(&step));
                }
                3 => at_server.extend(sent(&calls).as_array().into_iter().flatten().cloned()),
                4 if !at_server.is_empty() => {
                    let request = at_server.swap_remove(random.usize(..at_server.len()));
                    answer(&calls, &json!([request]));
                }
                _ => waiting.retain(|step, reply| match reply.now_or_never() {
                    None => true,
                    Some(result) => {
                        assert_eq!(result.unwrap(), format!(r#""call{step}""#), "seed {seed}");
                        false
                    }
                }),
            }
        }
    }
}

/// Lengths and ids come from the server, and may point anywhere.
#[tokio::test(start_paused = true)]
async fn damaged_replies_cause_no_panic() {
    const REPLIES: &str = concat!(
        r#"[{"jsonrpc":"2.0","id":0,"length":4,"result":"ä"},"#,
        r#"{"jsonrpc":"2.0","id":1,"length":2,"result":{}}]"#
    );
    for (at, character) in REPLIES.char_indices() {
        let before = &REPLIES[..at];
        let after = &REPLIES[at + character.len_utf8()..];
        for other in ["", "0", "2", "99", "-1", "18446744073709551615", "ä", "\"", ",", "}", "]"] {
            for text in [format!("{before}{other}"), format!("{before}{other}{after}")] {
                let calls = Calls::new(CoalesceLimits::default());
                let _waiting = (begin(&calls, &call("a")), begin(&calls, &call("b")));
                sent(&calls);
                // Any result is right, as long as nothing panics.
                let _ = deliver(&calls, text);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_return_together_leave_in_waves() {
    let calls = Calls::new(CoalesceLimits::default());
    let messages = || std::iter::from_fn(|| Some(sent(&calls)).filter(Value::is_array)).collect::<Vec<_>>();
    let first: Vec<_> = (0..60).map(|_| begin(&calls, &call("a"))).collect();
    messages().iter().for_each(|requests| answer(&calls, requests));
    let mut second = Vec::new();
    for reply in first {
        reply.await.unwrap();
        second.push(begin(&calls, &call("b")));
    }
    let sizes: Vec<_> = messages().iter().map(|requests| requests.as_array().unwrap().len()).collect();
    assert_eq!(sizes, [20, 20, 20]);
}
