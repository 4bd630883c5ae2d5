//! The model of an annotated trait, between parsing and expansion. It has tokens for what is emitted again, and plain
//! values for what controls the generated code.

use proc_macro2::{Literal, Span};
use syn::ext::IdentExt;
use syn::punctuated::Punctuated;
use syn::{Attribute, Expr, Ident, LitStr, Path, Token, TraitItemFn, Type, TypeParamBound, Visibility};

use super::paths::stream_item;
use crate::{Compat, Idempotency, ToolOffer};

pub(crate) use super::names::Names;

/// One annotated trait.
#[derive(Debug)]
pub(crate) struct Service {
    /// The path of the runtime crate in generated code, `::traitwire` unless `crate = ".."` says otherwise.
    pub(crate) runtime: Path,
    /// The attributes that stay on the trait.
    pub(crate) attributes: Vec<Attribute>,
    /// The visibility of the trait and of everything that is generated for it.
    pub(crate) visibility: Visibility,
    /// The trait's name.
    pub(crate) ident: Ident,
    /// The bounds after the colon.
    pub(crate) supertraits: Punctuated<TypeParamBound, Token![+]>,
    /// The doc comment.
    pub(crate) docs: String,
    /// The wire prefix; empty without one.
    pub(crate) prefix: String,
    /// Which changes `schema check` allows.
    pub(crate) compat: Compat,
    /// Whether only other parts of the same system call the service, and not its users.
    pub(crate) is_internal: bool,
    /// Whether the methods work on a state that every node of a cluster keeps.
    pub(crate) is_replicated: bool,
    /// Wire names that must not be used again.
    pub(crate) reserved: Vec<WireName>,
    /// The methods without errors, in the order of the trait. The streams of a replicated service follow them.
    pub(crate) methods: Vec<Method>,
    /// The methods with errors. They stay in the trait as they are written, and the stub and the mock implement them
    /// without a real body, so that the compiler reports no second error.
    pub(crate) broken: Vec<TraitItemFn>,
    /// The names of the generated items.
    pub(crate) names: Names,
    /// The newest version whose rules the methods have.
    pub(crate) version: u32,
    /// The oldest version whose rules they still have.
    pub(crate) oldest: u32,
    /// The first version in which a command that returns `Err` changes nothing.
    pub(crate) atomic_since: Option<u32>,
    /// The type of the replicated state.
    pub(crate) state: Option<Type>,
    /// The type of the events.
    pub(crate) events: Option<Type>,
    /// The option `keep_keys`.
    pub(crate) keep_keys_seconds: Option<u64>,
    /// The Cargo feature without which only the client is generated.
    pub(crate) node_feature: Option<LitStr>,
    /// The name of the typed context, `KvContext`. Only a service with events, timers or tasks has one, so that
    /// other crates can go on using the name.
    pub(crate) context: Option<Ident>,
    /// Whether any method has the option `timer`, even one with an error.
    pub(crate) has_timers: bool,
    /// Whether any method has the option `task`, even one with an error.
    pub(crate) has_tasks: bool,
    pub(crate) tasks: Vec<Task>,
    /// The tasks whose signatures have errors, each with a `&self` before its parameters.
    pub(crate) broken_tasks: Vec<TraitItemFn>,
    /// The method that runs when the version rises.
    pub(crate) upgrade: Option<Upgrade>,
    /// Which arguments a server refuses although they fit their types.
    pub(crate) argument_checks: ArgumentChecks,
    pub(crate) grpc: Grpc,
    /// Further traits that the generated structs of arguments derive.
    pub(crate) derives: Vec<Path>,
}

/// A method with `#[rpc(task)]`. It is among the methods of the service, as if it took `&self`.
#[derive(Debug)]
pub(crate) struct Task {
    pub(crate) ident: Ident,
    pub(crate) options: TaskOptions,
}

/// The name on the wire of the last parameter of a `then` method, which gets the result of its task.
pub(crate) const OUTCOME: &str = "outcome";

/// The options of a task. The runtime has the defaults.
#[derive(Clone, Debug, Default)]
pub(crate) struct TaskOptions {
    /// The method that gets the outcome.
    pub(crate) then: Option<Ident>,
    pub(crate) attempts: Option<u32>,
    pub(crate) backoff_ms: Option<u64>,
    pub(crate) concurrency: Option<u32>,
}

/// The options for gRPC.
#[derive(Debug, Default)]
pub(crate) struct Grpc {
    pub(crate) name: Option<LitStr>,
    pub(crate) numbers: Option<LitStr>,
    /// The options of the `.proto` file, with their values.
    pub(crate) file_options: Vec<(String, String)>,
}

/// The options `unknown_fields` and `validate`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ArgumentChecks {
    /// A variant of the runtime's `UnknownFields`; `None` for the default.
    pub(crate) unknown_fields: Option<&'static str>,
    pub(crate) validates: bool,
}

impl Service {
    /// The crate from which a stub takes its cluster client. Both have it under the same paths.
    pub(crate) fn client_crate(&self) -> Path {
        match self.node_feature {
            Some(_) => syn::parse_quote!(::traitwire_raft_client),
            None => syn::parse_quote!(::traitwire_raft),
        }
    }

    /// The `#[cfg]` of what only a node needs, if the service has the option `node_feature`.
    pub(crate) fn node_cfg(&self) -> Option<Attribute> {
        self.node_feature.as_ref().map(|feature| syn::parse_quote!(#[cfg(feature = #feature)]))
    }

    /// The wire names of the methods that have names of their own in gRPC, with those.
    pub(crate) fn grpc_method_names(&self) -> impl Iterator<Item = (&String, &LitStr)> {
        self.methods.iter().filter_map(|method| Some((&method.wire_name.text, method.grpc_name.as_ref()?)))
    }

    /// Whether only timers call the method. The `then` of a task is such a method.
    pub(crate) fn is_timer(&self, method: &Method) -> bool {
        method.has_timer_option || self.is_then(method)
    }

    pub(crate) fn task(&self, method: &Method) -> Option<&Task> {
        self.tasks.iter().find(|task| task.ident == *method.ident())
    }

    pub(crate) fn is_then(&self, method: &Method) -> bool {
        self.tasks.iter().any(|task| task.options.then.as_ref() == Some(method.ident()))
    }

    /// Whether the method is a timer, a task or its `then`. No client can call those.
    pub(crate) fn is_run_by_node(&self, method: &Method) -> bool {
        self.is_timer(method) || self.task(method).is_some()
    }
}

/// The method with `#[rpc(upgrade)]`. It is a member of the trait, but not an RPC.
#[derive(Debug)]
pub(crate) struct Upgrade {
    /// The method as it is written, without `#[rpc(..)]`.
    pub(crate) item: TraitItemFn,
    /// Whether it takes an `&ApplyContext`.
    pub(crate) has_context: bool,
}

/// One method.
#[derive(Clone, Debug)]
pub(crate) struct Method {
    /// The position among all methods of the trait, by which the generated code identifies the types of the method.
    pub(crate) index: Literal,
    /// The method as it is written, without `#[rpc(..)]`.
    pub(crate) item: TraitItemFn,
    /// Its `#[cfg]`s, which go on everything generated for it.
    pub(crate) cfgs: Vec<Attribute>,
    /// The doc comment.
    pub(crate) docs: String,
    /// The name of its descriptor, a constant of the stub: `APPEND_ENTRIES`.
    pub(crate) constant: Ident,
    /// The name on the wire, prefix included.
    pub(crate) wire_name: WireName,
    /// Further names on the wire.
    pub(crate) aliases: Vec<WireName>,
    /// Whether clients may repeat calls.
    pub(crate) idempotency: Idempotency,
    /// The default timeout of a call.
    pub(crate) timeout_ms: Option<u64>,
    /// How many times a client repeats a failed call.
    pub(crate) retries: Option<u32>,
    /// How long a client waits before it sends a second copy of a call.
    pub(crate) hedge_ms: Option<u64>,
    /// Whether the handler continues after its caller has disconnected.
    pub(crate) detach: bool,
    /// Whether a busy server still accepts calls.
    pub(crate) urgent: bool,
    /// Why the method is deprecated, and what replaces it.
    pub(crate) deprecated: Option<String>,
    /// The parameters after `&self`.
    pub(crate) parameters: ParameterList,
    /// The `T` of `RpcResult<T>` or of `RpcResult<RpcStream<T>>`.
    pub(crate) reply: Type,
    /// How the reply is sent as a stream; `None` if it is a single message.
    pub(crate) stream: Option<Stream>,
    /// The `E` of `Result<T, E>`, unless it is `RpcError`.
    pub(crate) error: Option<Type>,
    /// Whether the method returns its reply alone, and not a result. Only methods of replicated services can.
    pub(crate) is_infallible: bool,
    /// Whether it has the option `timer`.
    pub(crate) has_timer_option: bool,
    /// Whether the service also streams the answers of this query.
    pub(crate) is_live: bool,
    /// Whether this command stays allowed when space is short.
    pub(crate) frees_space: bool,
    /// The option `err_is_reply`.
    pub(crate) err_is_reply: bool,
    /// The option `tool`.
    pub(crate) tool: Option<ToolOffer>,
    /// The option `grpc`.
    pub(crate) grpc_name: Option<LitStr>,
    /// Its options and its signature as they are written. `None` for a method that the macro adds.
    pub(crate) written: Option<TraitItemFn>,
}

/// A reply that is a stream.
#[derive(Clone, Debug)]
pub(crate) struct Stream {
    /// How a client continues after a broken connection.
    pub(crate) resume: Option<ResumeFields>,
    /// The longest silence of the server.
    pub(crate) heartbeat_ms: u64,
}

/// `resume(argument = item)`.
#[derive(Clone, Debug)]
pub(crate) struct ResumeFields {
    /// The parameter, or field of the message, that takes the position of the last item.
    pub(crate) argument: Ident,
    /// The field of an item that has it.
    pub(crate) item: Ident,
}

/// The parameters after `&self`, and how they become one JSON value.
#[derive(Clone, Debug)]
pub(crate) struct ParameterList {
    /// The parameters in order.
    pub(crate) list: Vec<Parameter>,
    /// Whether they follow an `&ApplyContext`, which only methods of replicated services can take.
    pub(crate) has_context: bool,
    /// The name of the struct that has them as its fields, such as `KvPutArgs`. `None` if the only parameter is the
    /// message itself.
    pub(crate) arguments: Option<Ident>,
}

/// One parameter.
#[derive(Clone, Debug)]
pub(crate) struct Parameter {
    /// Its `mut`, which only a default body can have.
    pub(crate) mutability: Option<Token![mut]>,
    /// Its name.
    pub(crate) ident: Ident,
    /// Its type in the message.
    pub(crate) ty: Type,
    /// Its type in the trait. Only methods of replicated services can borrow parameters.
    pub(crate) written: Type,
    /// The doc comment.
    pub(crate) docs: String,
    /// The name of the field on the wire, if it is not that of the parameter.
    pub(crate) name: Option<String>,
    /// What the parameter is if a caller omits it.
    pub(crate) default: Option<ParameterDefault>,
    /// A function that refuses values which the type allows. Only methods of replicated services have one.
    pub(crate) check: Option<Expr>,
    /// The attributes `#[schemars(..)]` of the field.
    pub(crate) schema: Vec<Attribute>,
}

/// The value of a parameter that a caller omits.
#[derive(Clone, Debug)]
pub(crate) enum ParameterDefault {
    /// The default of its type.
    OfType,
    /// A value of its own.
    Value(Box<Expr>),
}

impl Parameter {
    /// The name of the field on the wire.
    pub(crate) fn wire_name(&self) -> String {
        self.name.clone().unwrap_or_else(|| self.ident.unraw().to_string())
    }
}

/// A whole name on the wire, and its place in the source.
#[derive(Clone, Debug)]
pub(crate) struct WireName {
    /// The name.
    pub(crate) text: String,
    /// The place.
    pub(crate) span: Span,
}

impl Method {
    /// The method's name.
    pub(crate) fn ident(&self) -> &Ident {
        &self.item.sig.ident
    }

    /// The `T` of a parameter `RpcStream<T>`, which is the only one then.
    pub(crate) fn input_item(&self) -> Option<&Type> {
        stream_item(&self.parameters.list.first()?.ty)
    }

    /// The wire name and the aliases.
    pub(crate) fn wire_names(&self) -> impl Iterator<Item = &WireName> {
        std::iter::once(&self.wire_name).chain(&self.aliases)
    }
}
