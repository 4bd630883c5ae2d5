//! Programs with one replicated service, for the tests of `commands.rs`, `state.rs` and `versions.rs`.

use traitwire_schema::diff::{Finding, Severity};
use traitwire_schema::{
    Catalogue, Compat, Contract, ErrorDescriptor, Idempotency, MethodDescriptor, Parameters, SchemaOf,
    ServiceDescriptor, schema_of,
};

use crate::common::{METHOD, SERVICE};

/// A service with the method `method` and the query `count`.
#[derive(Clone, Copy)]
pub(super) struct Program {
    pub(super) name: &'static str,
    pub(super) prefix: &'static str,
    pub(super) compat: Compat,
    pub(super) version: u32,
    pub(super) oldest: u32,
    pub(super) atomic_since: Option<u32>,
    pub(super) state: Option<SchemaOf>,
    /// The arguments of the timer `expire`, if there is one.
    pub(super) timer: Option<SchemaOf>,
    pub(super) method: &'static str,
    pub(super) idempotency: Idempotency,
    pub(super) parameters: Parameters,
    pub(super) arguments: SchemaOf,
    pub(super) reply: SchemaOf,
    pub(super) error: Option<ErrorDescriptor>,
}

/// It promises nothing to clients, so every error and warning is about the nodes.
pub(super) const FIRST: Program = Program {
    name: "Seats",
    prefix: "",
    compat: Compat::None,
    version: 1,
    oldest: 1,
    atomic_since: None,
    state: None,
    timer: None,
    method: "book",
    idempotency: Idempotency::None,
    parameters: Parameters::Message,
    arguments: schema_of::<()>,
    reply: schema_of::<()>,
    error: None,
};

impl Program {
    pub(super) fn catalogue(self) -> Catalogue {
        let Self { idempotency, parameters, arguments, reply, error, .. } = self;
        let count = MethodDescriptor { name: "count", idempotency: Idempotency::ReadOnly, ..METHOD };
        let method = MethodDescriptor { name: self.method, idempotency, parameters, arguments, reply, error, ..METHOD };
        let timer = self.timer.map(|arguments| MethodDescriptor { name: "expire", arguments, ..METHOD });
        let leak = |method| &*Box::leak(Box::new(method));
        let service = ServiceDescriptor {
            name: self.name,
            prefix: self.prefix,
            compat: self.compat,
            is_replicated: true,
            methods: Vec::from([count, method].map(leak)).leak(),
            version: self.version,
            oldest: self.oldest,
            atomic_since: self.atomic_since,
            state: self.state,
            timers: Vec::from_iter(timer.map(leak)).leak(),
            ..SERVICE
        };
        Catalogue::new(&[Box::leak(Box::new(service))]).unwrap()
    }

    pub(super) fn contract(self) -> Contract {
        Contract::from_json(&self.catalogue().contract()).unwrap()
    }

    pub(super) fn with_versions(self, oldest: u32, version: u32) -> Self {
        Self { version, oldest, ..self }
    }
}

/// The errors and warnings from `old` to `new`.
pub(super) fn problems(old: &Contract, new: &Contract) -> Vec<Finding> {
    let mut findings = super::findings(old, new);
    findings.retain(|finding| finding.severity != Severity::Note);
    findings
}

/// One line for each error and warning from `old` to `new`.
pub(super) fn report(old: Program, new: Program) -> String {
    let line = |it: &Finding| format!("{} {} {}: {}\n", it.severity, it.rule, it.path, it.message);
    problems(&old.contract(), &new.contract()).iter().map(line).collect()
}

/// A change under three declarations: nothing, a raised `version`, and a raised `oldest`.
pub(super) fn case(title: &str, old: Program, new: Program) -> String {
    let steps = [(old, new), (old, new.with_versions(1, 2)), (old.with_versions(1, 2), new.with_versions(2, 2))];
    let worst = steps.map(|(old, new)| {
        let worst = problems(&old.contract(), &new.contract()).iter().map(|finding| finding.severity).min();
        worst.map_or("safe".to_owned(), |severity| severity.to_string())
    });
    format!("# {title}: {}\n{}\n", worst.join(", "), report(old, new))
}

/// The schema function of the type `T` among these items.
macro_rules! schema {
    ($($item:item)*) => {{
        $(
            #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
            #[allow(dead_code)]
            $item
        )*
        traitwire_schema::schema_of::<T>
    }};
}
pub(super) use schema;
