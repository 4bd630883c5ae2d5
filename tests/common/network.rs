//! The faults of a simulated network: which exchanges it loses, delays or duplicates, drawn from a seed.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The probabilities of the faults, and the ranges of the delays.
#[derive(Clone, Debug)]
pub(crate) struct NetworkConfig {
    /// The probability that a request is lost.
    request_loss: f64,
    /// The probability that the reply to a delivered request is lost.
    reply_loss: f64,
    request_delay: RangeInclusive<Duration>,
    reply_delay: RangeInclusive<Duration>,
    /// The probability that a reply is late.
    late_replies: f64,
    /// What a late reply takes in addition to `reply_delay`.
    late_reply_delay: RangeInclusive<Duration>,
    /// The probability that a request is delivered twice.
    duplicates: f64,
    /// How long after the first reply the copy is delivered.
    duplicate_delay: RangeInclusive<Duration>,
    /// How long an exchange hangs before it fails, while the network is cut.
    cut_delay: RangeInclusive<Duration>,
}

impl NetworkConfig {
    /// A network without faults. The two ranges that are not zero apply once their fault is turned on.
    pub(crate) fn reliable() -> Self {
        Self {
            request_loss: 0.0,
            reply_loss: 0.0,
            request_delay: ms(0, 0),
            reply_delay: ms(0, 0),
            late_replies: 0.0,
            late_reply_delay: ms(200, 2_200),
            duplicates: 0.0,
            duplicate_delay: ms(0, 500),
            cut_delay: ms(0, 0),
        }
    }

    /// Half of the requests and half of the replies are lost, and each way takes 1 to 5 ms.
    pub(crate) fn unreliable() -> Self {
        let delay = ms(1, 5);
        Self {
            request_loss: 0.5,
            reply_loss: 0.5,
            request_delay: delay.clone(),
            reply_delay: delay,
            ..Self::reliable()
        }
    }

    /// A tenth of the requests and a tenth of the replies are lost, and each way takes up to 26 ms.
    pub(crate) fn lossy() -> Self {
        let delay = ms(0, 26);
        Self {
            request_loss: 0.1,
            reply_loss: 0.1,
            request_delay: delay.clone(),
            reply_delay: delay,
            ..Self::reliable()
        }
    }

    /// Two thirds of the replies come 200 to 2,200 ms late, and so out of order.
    #[must_use]
    pub(crate) fn with_late_replies(self) -> Self {
        Self { late_replies: 2.0 / 3.0, ..self }
    }

    /// A tenth of the requests reach the server twice, the copy up to 500 ms after the first was answered.
    #[must_use]
    pub(crate) fn with_duplicates(self) -> Self {
        Self { duplicates: 0.1, ..self }
    }

    /// While the network is cut or a client is blocked, exchanges hang for up to 7 s before they fail.
    #[must_use]
    pub(crate) fn with_hanging_cuts(self) -> Self {
        Self { cut_delay: ms(0, 7_000), ..self }
    }

    /// Draws the fate and the delays of one exchange.
    pub(crate) fn draw(&self, random: &mut fastrand::Rng) -> Plan {
        // Each exchange draws the same values in the same order, needed or not, so that its fate does not change the
        // next exchange.
        let is_request_lost = random.f64() < self.request_loss;
        let is_reply_lost = random.f64() < self.reply_loss;
        let is_reply_late = random.f64() < self.late_replies;
        let late_by = draw_duration(&self.late_reply_delay, random);
        let is_duplicated = random.f64() < self.duplicates;
        let copy_after = draw_duration(&self.duplicate_delay, random);
        let request_delay = draw_duration(&self.request_delay, random);
        let mut reply_delay = draw_duration(&self.reply_delay, random);
        let cut_delay = draw_duration(&self.cut_delay, random);

        let fate = if is_request_lost {
            Fate::DropRequest
        } else if is_reply_lost {
            Fate::DropReply
        } else {
            Fate::Deliver
        };
        if is_reply_late {
            reply_delay += late_by;
        }
        Plan { fate, request_delay, reply_delay, copy_after: is_duplicated.then_some(copy_after), cut_delay }
    }
}

/// The outcome of one exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It reaches the server, and the reply reaches the client.
    Deliver,
    /// The server never sees it.
    DropRequest,
    /// The server has done it, but the client learns nothing.
    DropReply,
    /// It waits in the proxy until the test takes it with [`Proxy::next_held`](super::proxy::Proxy::next_held) and
    /// decides.
    Hold,
}

/// All that was drawn for one exchange, when it arrived.
pub(crate) struct Plan {
    pub(crate) fate: Fate,
    pub(crate) request_delay: Duration,
    pub(crate) reply_delay: Duration,
    /// `None` if the request is not duplicated.
    pub(crate) copy_after: Option<Duration>,
    pub(crate) cut_delay: Duration,
}

fn ms(from: u64, to: u64) -> RangeInclusive<Duration> {
    Duration::from_millis(from)..=Duration::from_millis(to)
}

fn draw_duration(range: &RangeInclusive<Duration>, random: &mut fastrand::Rng) -> Duration {
    let width = *range.end() - *range.start();
    *range.start() + width.mul_f64(random.f64())
}
