//! What a careless caller does. Each act would take more memory than the node has, and returns what went wrong.

use std::net::SocketAddr;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, stream};
use tokio::io::AsyncWriteExt;

use super::services::{Service, Size};
use super::wire::{self, Binary, Burst, Json, Message, Outcome};

const JSON: [Json; 7] = [Json::Post, Json::Gzip, Json::Rpc, Json::Batch, Json::WebSocket, Json::Mcp, Json::Wrapped];
const BINARY: [Binary; 3] = [Binary::Grpc, Binary::GrpcWeb, Binary::Connect];

/// How many messages are under way at once. The smallest node has room for the bodies of two oversized ones.
const MESSAGES_AT_ONCE: usize = 2;

/// A little less than the largest body.
const BODY_BYTES: usize = 4_000_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Act {
    /// Ordinary and oversized messages of each shape, by each protocol.
    Shapes,
    PaddedGzip,
    /// Calls whose replies would not fit in the memory.
    LongAnswer,
    /// Calls whose handlers keep large arguments.
    SlowCalls,
    /// Streams that keep a megabyte each.
    LargeStreams,
    /// Streams that get large items, and do not read them.
    DeafFollowers,
    /// Bodies whose last byte does not come.
    UnfinishedBodies,
    /// WebSockets that announce a large frame, and send one byte of it.
    UnfinishedFrames,
    /// WebSockets that have sent one large message, and stay open.
    IdleSockets,
    /// Many connections with a large cookie each.
    LongHeads,
    /// Connections of HTTP/2 that send a thousand small requests at once, and stay open.
    Bursts,
    /// Connections of HTTP/2 that send a frame for each byte of a body, and stay open.
    TinyFrames,
    /// WebSockets that send short batches of thousands of mistakes, and do not read the errors.
    JunkBatches,
    /// WebSockets of stubs that send one batch of the largest size, all at once.
    StubBatches,
    /// Cluster clients that each send a batch of commands with large replies.
    WaitingBatches,
}

pub(super) const ACTS: [Act; 15] = [
    Act::Shapes,
    Act::PaddedGzip,
    Act::LongAnswer,
    Act::SlowCalls,
    Act::LargeStreams,
    Act::DeafFollowers,
    Act::UnfinishedBodies,
    Act::UnfinishedFrames,
    Act::IdleSockets,
    Act::LongHeads,
    Act::Bursts,
    Act::TinyFrames,
    Act::JunkBatches,
    Act::StubBatches,
    Act::WaitingBatches,
];

pub(super) type Verdict = Result<(), String>;

#[derive(Clone)]
pub(super) struct Caller {
    pub(super) node: SocketAddr,
    pub(super) service: Service,
    /// The memory of the node. An act asks for more than this.
    pub(super) megabytes: usize,
    pub(super) random: fastrand::Rng,
}

impl Caller {
    pub(super) async fn play(&mut self, act: Act) -> Verdict {
        match act {
            Act::Shapes => self.send_each_shape().await,
            Act::PaddedGzip => self.send_padded_gzip().await,
            Act::LongAnswer => self.ask_for_long_answer().await,
            Act::SlowCalls => self.make_slow_calls().await,
            Act::LargeStreams => self.open_large_streams().await,
            Act::DeafFollowers => self.follow_without_reading().await,
            Act::UnfinishedBodies => self.leave_bodies_unfinished().await,
            Act::UnfinishedFrames => self.leave_frames_unfinished().await,
            Act::IdleSockets => self.leave_sockets_idle().await,
            Act::LongHeads => self.send_long_heads().await,
            Act::Bursts => self.send_bursts(&wire::many_requests()).await,
            Act::TinyFrames => self.send_bursts(&wire::tiny_frames()).await,
            Act::JunkBatches => self.send_junk_batches().await,
            Act::StubBatches => self.send_stub_batches().await,
            Act::WaitingBatches => self.send_waiting_batches().await,
        }
    }

    async fn send_each_shape(&mut self) -> Verdict {
        let node = self.node;
        let mut calls = Vec::new();
        for size in [Size::Ordinary, Size::Oversized] {
            for message in self.service.messages(size) {
                // A transaction is not a tool.
                let protocols = JSON.into_iter().filter(|protocol| *protocol != Json::Mcp || message.method != "txn");
                calls.extend(protocols.map(|protocol| (message.clone(), protocol, size)));
            }
            // A list whose elements have the string "a" as their first field. As JSON, each has twelve bytes.
            let list = b"\x0a\x03\x0a\x01a".repeat(size.count(12));
            for protocol in BINARY {
                let outcome = wire::call_binary(node, protocol, self.service.list_path(), &list).await;
                judge_message(size, &outcome).map_err(|problem| format!("{protocol:?}: {problem}"))?;
            }
        }
        for message in self.service.stream_with_list().iter() {
            calls.extend([Json::Post, Json::WebSocket].map(|protocol| (message.clone(), protocol, Size::Oversized)));
        }
        self.random.shuffle(&mut calls);
        let verdicts = stream::iter(calls).map(|(message, protocol, size)| async move {
            let outcome = message.call(node, protocol).await;
            judge_message(size, &outcome).map_err(|problem| format!("{} by {protocol:?}: {problem}", message.method))
        });
        verdicts.buffer_unordered(MESSAGES_AT_ONCE).collect::<Vec<_>>().await.into_iter().collect()
    }

    async fn send_padded_gzip(&self) -> Verdict {
        let Message { method, arguments, .. } = self.service.good_call();
        let gzip = wire::gzip(arguments.as_bytes());
        // After the header come empty blocks with fixed codes, four in each five bytes.
        let (header, blocks) = gzip.split_at(10);
        let padded = [header, &b"\x02\x08\x20\x80\x00".repeat(BODY_BYTES / 5 - 100), blocks].concat();
        let expanding = wire::gzip(&vec![b' '; 2 * BODY_BYTES]);
        for (body, expected) in [(padded, "HTTP/1.1 200"), (expanding, "HTTP/1.1 413")] {
            let sent = wire::post(self.node, method, "content-encoding: gzip\r\n", &body).await;
            let answer = async { wire::read_all(&mut sent?).await }.await;
            if !answer.as_ref().is_ok_and(|answer| answer.starts_with(expected)) {
                return Err(format!("not {expected}: {answer:?}"));
            }
        }
        Ok(())
    }

    async fn ask_for_long_answer(&self) -> Verdict {
        for (message, refusal) in self.service.long_answers(self.megabytes) {
            require_refusal(&[message.call(self.node, Json::Post).await], refusal)?;
        }
        Ok(())
    }

    async fn make_slow_calls(&self) -> Verdict {
        let Some(message) = self.service.slow_call() else { return Ok(()) };
        let outcomes = join_all((0..self.megabytes / 2).map(|_| message.call(self.node, Json::Post))).await;
        judge_excess(&outcomes, "decoded arguments")
    }

    async fn open_large_streams(&mut self) -> Verdict {
        let mut outcomes = Vec::new();
        let mut open = Vec::new();
        for number in 0..self.megabytes {
            let message = self.random.choice(self.service.large_streams(number)).unwrap();
            let protocol = self.random.choice([Json::Post, Json::WebSocket]).unwrap();
            let answer = async {
                let mut socket = message.send(self.node, protocol).await?;
                let has_news =
                    |text: &str| text.contains("changes") || text.contains("again later") || text.contains("dropped");
                let answer = wire::read_until(&mut socket, has_news).await?;
                open.push(socket);
                Ok(answer)
            };
            outcomes.push(Outcome::of(answer.await));
        }
        judge_excess(&outcomes, "open streams")
    }

    async fn follow_without_reading(&mut self) -> Verdict {
        const FOLLOWERS_PER_CHANGE: usize = 10;
        let mut open = Vec::new();
        for _ in 0..self.megabytes / FOLLOWERS_PER_CHANGE / 2 {
            for _ in 0..FOLLOWERS_PER_CHANGE {
                let message = self.random.choice(self.service.followers()).unwrap();
                let protocol = self.random.choice([Json::Post, Json::WebSocket]).unwrap();
                let mut socket = message.send(self.node, protocol).await.map_err(|error| error.to_string())?;
                // The first bytes say that the stream has begun.
                wire::read_until(&mut socket, |_| true).await.map_err(|error| error.to_string())?;
                open.push(socket);
            }
            if let Outcome::Failed(problem) = self.service.large_change().call(self.node, Json::Post).await {
                return Err(problem);
            }
        }
        // A follower that has found no room has its refusal waiting. The others have an item, or wait for room.
        let answers = open.iter_mut().map(|socket| wire::read_until(socket, |text| text.contains("dropped")));
        let mut outcomes = FuturesUnordered::from_iter(answers).map(Outcome::of);
        while let Some(outcome) = outcomes.next().await {
            if require_refusal(&[outcome], "bytes of replies").is_ok() {
                return Ok(());
            }
        }
        Err("no follower has met the limit of unread replies".to_owned())
    }

    async fn leave_bodies_unfinished(&self) -> Verdict {
        let Message { method, mut arguments, .. } = self.service.good_call();
        arguments.push_str(&" ".repeat(BODY_BYTES));
        let (most, last) = arguments.as_bytes().split_at(arguments.len() - 1);
        let send = async || {
            let mut socket = wire::announce_body(self.node, method, "", arguments.len()).await?;
            socket.write_all(most).await?;
            std::io::Result::Ok(socket)
        };
        let sockets = join_all((0..self.megabytes / 4).map(|_| send())).await;
        let mut outcomes = Vec::new();
        for socket in sockets {
            let answer = async {
                let mut socket = socket?;
                socket.write_all(last).await?;
                wire::read_all(&mut socket).await
            };
            outcomes.push(Outcome::of(answer.await));
        }
        require_refusal(&outcomes, "request bodies")
    }

    async fn leave_frames_unfinished(&self) -> Verdict {
        let begin = async || {
            let mut socket = wire::announce_frame(self.node, BODY_BYTES).await?;
            socket.write_all(b" ").await?;
            wire::read_until(&mut socket, |_| true).await
        };
        let answers = join_all((0..self.megabytes / 4).map(|_| begin())).await;
        judge_excess(&answers.into_iter().map(Outcome::of).collect::<Vec<_>>(), "arriving messages")
    }

    async fn leave_sockets_idle(&self) -> Verdict {
        let mut request = self.service.good_call().request().into_bytes();
        request.resize(BODY_BYTES, b' ');
        let mut open = Vec::new();
        for _ in 0..self.megabytes / 4 {
            let answer = async {
                let mut socket = wire::announce_frame(self.node, request.len()).await?;
                socket.write_all(&request).await?;
                let answer = wire::read_until(&mut socket, |text| text.ends_with('}')).await?;
                open.push(socket);
                Ok(answer)
            };
            judge_message(Size::Ordinary, &Outcome::of(answer.await))?;
        }
        Ok(())
    }

    async fn send_long_heads(&self) -> Verdict {
        let Message { method, arguments, .. } = self.service.good_call();
        let cookie = format!("cookie: {}\r\n", "c".repeat(30_000));
        let announce = || wire::announce_body(self.node, method, &cookie, arguments.len());
        // Each connection keeps its head until the body has come.
        let sockets: Vec<_> = stream::iter(0..3 * self.megabytes / 2).then(|_| announce()).collect().await;
        let mut outcomes = Vec::new();
        for socket in sockets.into_iter().rev() {
            let answer = async {
                let mut socket = socket?;
                // A connection that was refused may be closed by now.
                let _ = socket.write_all(arguments.as_bytes()).await;
                wire::read_until(&mut socket, |text| text.ends_with('}')).await
            };
            outcomes.push(Outcome::of(answer.await));
        }
        judge_excess(&outcomes, "buffers of connections")
    }

    async fn send_junk_batches(&self) -> Verdict {
        let batch = format!("[{}]", ["{}"; 4_000].join(","));
        let opening = stream::iter(0..self.megabytes).then(|_| wire::announce_frame(self.node, batch.len()));
        let sockets: Vec<_> = opening.collect().await;
        let answers = sockets.into_iter().map(async |socket| {
            let mut socket = socket?;
            socket.write_all(batch.as_bytes()).await?;
            let text = wire::read_until(&mut socket, |text| text.contains('}')).await?;
            std::io::Result::Ok((Outcome::of(Ok(text)), socket))
        });
        // The sockets stay open until all have their answers, so that the node must keep what they have not read.
        let answered = join_all(answers).await.into_iter().flatten();
        let (outcomes, _open): (Vec<_>, Vec<_>) = answered.unzip();
        require_refusal(&outcomes, "calls of batches")
    }

    /// Long batches take turns, so each waits with its message, whether or not that has found room.
    async fn send_stub_batches(&self) -> Verdict {
        const CALLS: usize = 1_000;
        let request = self.service.good_call().request();
        let padded = format!("{}{}}}", &request[..request.len() - 1], " ".repeat(BODY_BYTES / CALLS - request.len()));
        let batch = format!("[{}]", vec![padded; CALLS].join(","));
        let send = async |_| {
            let mut socket = wire::announce_frame_with(self.node, wire::STUB_HEADER, batch.len()).await?;
            socket.write_all(batch.as_bytes()).await?;
            let text = wire::read_until(&mut socket, |text| text.contains('}')).await?;
            std::io::Result::Ok((text, socket))
        };
        // The node closes those whose message has waited too long for room.
        let answered = join_all((0..self.megabytes / 2).map(send)).await;
        if answered.iter().flatten().any(|(text, _)| text.contains("result")) {
            return Ok(());
        }
        Err(format!("no batch was served, and the last has ended as {:?}", answered.last()))
    }

    /// The commands run one after the other, so each batch has its first reply while it waits for its second.
    async fn send_waiting_batches(&self) -> Verdict {
        let Some(message) = self.service.command_with_large_reply() else { return Ok(()) };
        self.service.large_change().call(self.node, Json::Post).await;
        // From this call, the node learns that the replies are large.
        message.call(self.node, Json::Post).await;
        let command = format!(r#"{{"{}":{}}}"#, message.method, message.arguments);
        let send = async |_| {
            let opened = wire::read_all(&mut wire::post(self.node, "rsm.open_session", "", b"{}").await?).await?;
            let session = opened.rsplit(':').next().unwrap_or_default().trim_end_matches('}');
            let commands = [1, 2].map(|number| format!(r#"{{"number":{number},"command":{command}}}"#)).join(",");
            let batch = format!(r#"{{"session":{session},"answered_below":1,"commands":[{commands}]}}"#);
            let mut socket = wire::post(self.node, "rsm.submit_batch", "", batch.as_bytes()).await?;
            wire::read_until(&mut socket, |text| text.contains("\r\n\r\n{")).await
        };
        let answers = join_all((0..self.megabytes / 2).map(send)).await;
        if answers.iter().flatten().any(|answer| answer.contains(r#""outcomes":["omitted""#)) {
            return Ok(());
        }
        Err(format!("no batch has let go of its first reply, and the last has ended as {:?}", answers.last()))
    }

    async fn send_bursts(&self, frames: &[u8]) -> Verdict {
        let bursts = join_all((0..self.megabytes).map(|_| wire::send_burst(self.node, frames))).await;
        let has = |expected| bursts.iter().flatten().any(|(burst, _)| *burst == expected);
        match (has(Burst::Kept), has(Burst::Closed)) {
            (true, true) => Ok(()),
            (false, _) => Err("no connection has outlived its burst".to_owned()),
            (true, false) => Err("no burst has met the limit of the buffers of connections".to_owned()),
        }
    }
}

/// An ordinary message must succeed, and an oversized one must be refused for what it decodes to.
fn judge_message(size: Size, outcome: &Outcome) -> Verdict {
    match (size, outcome) {
        (Size::Ordinary, Outcome::Done) => Ok(()),
        (Size::Oversized, Outcome::Refused(message)) if message.contains("decoded") => Ok(()),
        _ => Err(format!("{size:?} has ended as {outcome:?}")),
    }
}

/// Each call must succeed or name a limit, and some must have met that of `budget`.
fn judge_excess(outcomes: &[Outcome], budget: &str) -> Verdict {
    if let Some(failed) = outcomes.iter().find(|outcome| matches!(outcome, Outcome::Failed(_))) {
        return Err(format!("{failed:?} names no limit"));
    }
    if !outcomes.contains(&Outcome::Done) {
        return Err(format!("all were refused: {:?}", outcomes.first()));
    }
    require_refusal(outcomes, budget)
}

fn require_refusal(outcomes: &[Outcome], budget: &str) -> Verdict {
    if outcomes.iter().any(|outcome| matches!(outcome, Outcome::Refused(message) if message.contains(budget))) {
        return Ok(());
    }
    Err(format!("no call has met the limit of {budget}, and the last has ended as {:?}", outcomes.last()))
}
