//! Extensions: what a service declares beyond the fields of its descriptor.
//!
//! Users build descriptors with struct literals, so descriptors cannot get more fields. Instead, the function that
//! returns the schema of a method's arguments also offers the extensions of its service. It puts them into a slot that
//! only the generator of [`ServiceDescriptor::extensions`] has, so no schema ever contains them. Every method makes the
//! offer, because a `#[cfg]` can remove any of them.
//!
//! To add an extension, give [`ServiceExtensions`] a field, and set it in `codegen/expand/descriptor.rs`.

use std::sync::OnceLock;
use std::time::Duration;

use schemars::generate::SchemaSettings;
use schemars::transform::Transform;
use schemars::{Schema, SchemaGenerator};

use crate::{MethodDescriptor, SchemaOf, ServiceDescriptor};

/// How long a service without the option `keep_keys` keeps idempotency keys.
const KEEP_KEYS_DEFAULT: Duration = Duration::from_secs(24 * 60 * 60);

/// What a service declares beyond the fields of its [`ServiceDescriptor`]. [`ServiceDescriptor::extensions`] returns
/// it.
#[derive(Clone, Debug)]
pub struct ServiceExtensions {
    version: u32,
    oldest: u32,
    atomic_since: Option<u32>,
    state: Option<SchemaOf>,
    timers: &'static [&'static MethodDescriptor],
    tasks: &'static [&'static MethodDescriptor],
    client_streams: &'static [&'static str],
    grpc: Option<GrpcOptions>,
    keep_keys: Duration,
    tools: &'static [(&'static str, bool)],
}

/// For generated code: what a trait says about gRPC.
#[derive(Clone, Copy, Debug)]
pub struct GrpcOptions {
    /// The option `grpc`.
    pub name: &'static str,
    /// The option `numbers`, and the text of that file.
    pub numbers: Option<(&'static str, &'static str)>,
    /// The wire names of the methods with the option `grpc`, each with its value.
    pub method_names: &'static [(&'static str, &'static str)],
    /// The options for its `.proto` file, such as `go_package`, each with its value.
    pub file_options: &'static [(&'static str, &'static str)],
    /// Whether the service has `unknown_fields = "deny"`.
    pub denies_unknown: bool,
    /// Whether the service has `unknown_fields = "typos"`.
    pub refuses_typos: bool,
}

impl ServiceDescriptor {
    /// The extensions of the service. A descriptor that is written by hand has the defaults.
    ///
    /// This derives schemas, so keep the result instead of asking for each call.
    pub fn extensions(&self) -> ServiceExtensions {
        let slot = Slot { service: self.name, extensions: OnceLock::new() };
        let mut generator = SchemaSettings::default().with_transform(slot).into_generator();
        if let Some(method) = self.methods.first() {
            // The schema is not needed. Deriving it fills the slot.
            (method.arguments)(&mut generator);
        }
        Slot::find(&generator).and_then(|slot| slot.extensions.get().cloned()).unwrap_or_default()
    }

    /// The name by which logs know the version of the service: the prefix, or the trait's name if there is no prefix.
    pub fn version_name(&self) -> &'static str {
        if self.prefix.is_empty() { self.name } else { self.prefix }
    }
}

impl ServiceExtensions {
    /// The newest version of a replicated service whose rules this binary has: the option `version`, or 1.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The oldest version whose rules this binary still has: the option `oldest`, or 1.
    pub fn oldest(&self) -> u32 {
        self.oldest
    }

    /// The first version in which a command that returns `Err` changes nothing: the option `atomic_since`, or 1 for
    /// `atomic`.
    pub fn atomic_since(&self) -> Option<u32> {
        self.atomic_since
    }

    /// The schema of the replicated state, if the option `state` names its type.
    pub fn state(&self) -> Option<SchemaOf> {
        self.state
    }

    /// The methods with `#[rpc(timer)]`, and the `then` methods of tasks. The descriptor does not list them, since no
    /// client can call them.
    pub fn timers(&self) -> &'static [&'static MethodDescriptor] {
        self.timers
    }

    /// The methods with `#[rpc(task)]`, which the descriptor does not list either.
    pub fn tasks(&self) -> &'static [&'static MethodDescriptor] {
        self.tasks
    }

    /// The wire names of the methods whose callers send a stream. The arguments of such a method are one item.
    pub fn client_streams(&self) -> &'static [&'static str] {
        self.client_streams
    }

    /// How long a replicated service keeps an idempotency key and its reply: the option `keep_keys`, or 24 hours.
    pub fn keep_keys(&self) -> Duration {
        self.keep_keys
    }

    #[doc(hidden)]
    pub fn grpc(&self) -> Option<GrpcOptions> {
        self.grpc
    }

    /// The wire names of the methods with the option `tool`, each with whether it is `"opt-in"`.
    #[doc(hidden)]
    pub fn tools(&self) -> &'static [(&'static str, bool)] {
        self.tools
    }

    /// For generated code: sets the tools.
    #[doc(hidden)]
    #[must_use]
    pub fn with_tools(self, tools: &'static [(&'static str, bool)]) -> Self {
        Self { tools, ..self }
    }

    /// For generated code: sets the methods whose callers send a stream.
    #[doc(hidden)]
    #[must_use]
    pub fn with_client_streams(self, client_streams: &'static [&'static str]) -> Self {
        Self { client_streams, ..self }
    }

    /// For generated code: makes it a gRPC service.
    #[doc(hidden)]
    #[must_use]
    pub fn with_grpc(self, grpc: GrpcOptions) -> Self {
        Self { grpc: Some(grpc), ..self }
    }

    /// For generated code: sets how long idempotency keys are kept.
    #[doc(hidden)]
    #[must_use]
    pub fn with_keep_keys(self, keep_keys: Duration) -> Self {
        Self { keep_keys, ..self }
    }

    /// For generated code: sets the timers.
    #[doc(hidden)]
    #[must_use]
    pub fn with_timers(self, timers: &'static [&'static MethodDescriptor]) -> Self {
        Self { timers, ..self }
    }

    /// For generated code: sets the tasks.
    #[doc(hidden)]
    #[must_use]
    pub fn with_tasks(self, tasks: &'static [&'static MethodDescriptor]) -> Self {
        Self { tasks, ..self }
    }

    /// For generated code: sets the versions.
    #[doc(hidden)]
    #[must_use]
    pub fn with_versions(self, oldest: u32, version: u32) -> Self {
        Self { version, oldest, ..self }
    }

    /// For generated code: sets the first version whose commands are atomic.
    #[doc(hidden)]
    #[must_use]
    pub fn with_atomic_since(self, version: u32) -> Self {
        Self { atomic_since: Some(version), ..self }
    }

    /// For generated code: sets the schema of the state.
    #[doc(hidden)]
    #[must_use]
    pub fn with_state(self, state: SchemaOf) -> Self {
        Self { state: Some(state), ..self }
    }

    /// For generated code: hands over the extensions of the trait `service`, if `generator` asks for them.
    #[doc(hidden)]
    pub fn offer(self, service: &str, generator: &SchemaGenerator) {
        // A descriptor that is written by hand can list the methods of another service.
        if let Some(slot) = Slot::find(generator).filter(|slot| slot.service == service) {
            slot.extensions.get_or_init(|| self);
        }
    }
}

impl Default for ServiceExtensions {
    fn default() -> Self {
        Self {
            version: 1,
            oldest: 1,
            atomic_since: None,
            state: None,
            timers: &[],
            tasks: &[],
            client_streams: &[],
            grpc: None,
            keep_keys: KEEP_KEYS_DEFAULT,
            tools: &[],
        }
    }
}

/// Receives the extensions of one service. It poses as a transform, because a generator holds no other foreign values.
#[derive(Clone)]
struct Slot {
    service: &'static str,
    extensions: OnceLock<ServiceExtensions>,
}

impl Slot {
    fn find(generator: &SchemaGenerator) -> Option<&Self> {
        generator.settings().transforms.iter().find_map(|transform| transform.downcast_ref())
    }
}

impl Transform for Slot {
    fn transform(&mut self, _: &mut Schema) {}
}
