//! A replicated service beside a plain one, with each kind of method that a client retries in its own way.

use std::time::Duration;

use schemars::JsonSchema;
use traitwire_schema::{
    Catalogue, GrpcOptions, Idempotency, MethodDescriptor, Resume, ServiceDescriptor, StreamDescriptor, schema_of,
};

use super::{METHOD, SERVICE};

/// Has a name that the TypeScript client could want for a type of its own.
#[derive(JsonSchema)]
struct Line(u32);

const WRITE: MethodDescriptor = MethodDescriptor { arguments: schema_of::<u32>, reply: schema_of::<Line>, ..METHOD };
const READ: MethodDescriptor = MethodDescriptor { idempotency: Idempotency::ReadOnly, ..WRITE };
const STREAM: StreamDescriptor = StreamDescriptor { resume: None, heartbeat_ms: 5_000 };
const RESUMING: StreamDescriptor =
    StreamDescriptor { resume: Some(Resume { argument: "after", item: "id" }), ..STREAM };

const GRPC: GrpcOptions = GrpcOptions {
    name: "counter.v1",
    numbers: None,
    method_names: &[],
    file_options: &[("java_package", "com.example.counter"), ("csharp_namespace", "Example.Counter")],
    denies_unknown: false,
    refuses_typos: false,
};

const ADD: MethodDescriptor = MethodDescriptor { name: "counter.add", timeout_ms: Some(2_000), ..WRITE };

const COUNTER: ServiceDescriptor = ServiceDescriptor {
    name: "Counter",
    prefix: "counter",
    is_replicated: true,
    keep_keys: Duration::from_secs(600),
    grpc: Some(GRPC),
    methods: &[
        &ADD,
        &MethodDescriptor { name: "counter.get", ..READ },
        &MethodDescriptor { name: "counter.get.live", stream: Some(STREAM), ..READ },
        &MethodDescriptor { name: "counter.events", stream: Some(RESUMING), ..READ },
    ],
    ..SERVICE
};

const MAIL: ServiceDescriptor = ServiceDescriptor {
    name: "Mail",
    prefix: "mail",
    methods: &[
        &MethodDescriptor { name: "mail.sum", takes_stream: true, ..WRITE },
        &MethodDescriptor { name: "mail.send", ..WRITE },
        &MethodDescriptor { name: "mail.mark", idempotency: Idempotency::Idempotent, ..WRITE },
        &MethodDescriptor { name: "mail.list", stream: Some(STREAM), ..READ },
        &MethodDescriptor { name: "mail.drain", stream: Some(STREAM), ..WRITE },
    ],
    ..SERVICE
};

pub(crate) fn replicated() -> Catalogue {
    Catalogue::new(&[&COUNTER, &MAIL]).expect("there are no conflicts")
}

/// Without streams, which most generators do not read.
pub(crate) fn commands() -> Catalogue {
    Catalogue::new(&[&ServiceDescriptor { methods: &[&ADD], ..COUNTER }]).expect("there are no conflicts")
}
