//! A service whose reply is a stream.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire_schema::{Catalogue, Idempotency, MethodDescriptor, Parameters, Resume, StreamDescriptor, schema_of};

use super::{METHOD, catalogue};

/// What happened.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct News {
    id: u64,
    text: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct FeedFollowArgs {
    after: Option<u64>,
}

const FOLLOW: MethodDescriptor = MethodDescriptor {
    name: "feed.follow",
    docs: "Follows the news.",
    idempotency: Idempotency::ReadOnly,
    parameters: Parameters::Fields(&["after"]),
    arguments: schema_of::<FeedFollowArgs>,
    reply: schema_of::<News>,
    stream: Some(StreamDescriptor { resume: Some(Resume { argument: "after", item: "id" }), heartbeat_ms: 5_000 }),
    ..METHOD
};

pub(crate) fn feed() -> Catalogue {
    catalogue(&[&FOLLOW])
}
