//! The attribute `#[rpc(..)]` of a method.

use std::collections::BTreeSet;

use proc_macro2::Span;
use syn::{Attribute, Ident, LitStr, Meta};

use super::service::wire_names;
use super::{METHOD_OPTIONS, Setting, TASK_OPTIONS, grpc, settings, unknown};
use crate::Idempotency;
use crate::codegen::diagnostics::Diagnostics;
use crate::codegen::model::{ResumeFields, Stream, TaskOptions, WireName};
use crate::codegen::names::is_named;

/// The heartbeat interval of a stream that does not set one.
const DEFAULT_HEARTBEAT_MS: u64 = 15_000;

/// The options of a method.
#[derive(Default)]
pub(crate) struct MethodAttributes {
    pub(crate) name: Option<LitStr>,
    pub(crate) aliases: Vec<WireName>,
    pub(crate) timeout_ms: Option<u64>,
    pub(crate) retries: Option<u32>,
    pub(crate) hedge_ms: Option<u64>,
    pub(crate) deprecated: Option<LitStr>,
    pub(crate) frees_space: Option<Ident>,
    pub(crate) timer: Option<Ident>,
    pub(crate) task: Option<Ident>,
    pub(crate) task_options: TaskOptions,
    pub(crate) live: Option<Ident>,
    pub(crate) err_is_reply: Option<Ident>,
    pub(crate) grpc: Option<LitStr>,
    /// The option `tool`, and whether it is `"opt-in"`.
    pub(crate) tool: Option<(Ident, bool)>,
    /// The names of all known options that are set.
    pub(crate) names: Vec<Ident>,
    read_only: Option<Ident>,
    idempotent: Option<Ident>,
    detach: Option<bool>,
    urgent: Option<Ident>,
    retry: Option<Ident>,
    hedge: Option<Ident>,
    resume: Option<ResumeFields>,
    heartbeat: Option<(Ident, u64)>,
}

impl MethodAttributes {
    /// Reads the `#[rpc(..)]`s among `attributes`. Invalid options are reported and otherwise ignored.
    pub(crate) fn parse(attributes: &[Attribute], diagnostics: &mut Diagnostics) -> Self {
        let mut options = Self::default();
        let mut seen = BTreeSet::new();
        for attribute in attributes.iter().filter(|attribute| is_rpc(attribute)) {
            match &attribute.meta {
                // A bare `#[rpc]` sets nothing.
                Meta::Path(_) => {}
                Meta::List(list) => {
                    for setting in settings(list.tokens.clone(), &mut seen, diagnostics) {
                        options.set(setting, diagnostics);
                    }
                }
                Meta::NameValue(value) => {
                    diagnostics.report(value, "the attribute must be written `#[rpc(read_only, ..)]`");
                }
            }
        }
        // Reports options that contradict each other, and drops a `hedge` or `retry` that is not safe.
        options.check(diagnostics);
        options
    }

    /// Whether clients may repeat calls.
    pub(crate) fn idempotency(&self) -> Idempotency {
        match (&self.read_only, &self.idempotent) {
            (Some(_), _) => Idempotency::ReadOnly,
            (None, Some(_)) => Idempotency::Idempotent,
            (None, None) => Idempotency::None,
        }
    }

    /// Whether the handler continues after its caller has disconnected. By default, methods that change state do.
    pub(crate) fn detach(&self) -> bool {
        self.detach.unwrap_or(self.read_only.is_none())
    }

    /// Whether a busy server still accepts calls.
    pub(crate) fn is_urgent(&self) -> bool {
        self.urgent.is_some()
    }

    /// How the method sends a stream, if its reply is one. Reports options that do not go together with the reply.
    pub(crate) fn stream(&self, is_stream: bool, diagnostics: &mut Diagnostics) -> Option<Stream> {
        let Self { resume, heartbeat, hedge, .. } = self;
        if !is_stream {
            let message = "only a stream has this option: return `RpcResult<RpcStream<T>>`";
            if let Some(resume) = resume {
                diagnostics.report(&resume.argument, message);
            }
            if let Some((option, _)) = heartbeat {
                diagnostics.report(option, message);
            }
            return None;
        }
        if let Some(hedge) = hedge {
            diagnostics.report(hedge, "`hedge` waits for a single reply, and this method returns a stream");
        }
        if let Some(resume) = resume
            && self.read_only.is_none()
        {
            let message = "`resume` makes the call again, so the method must be `read_only`";
            diagnostics.report(&resume.argument, message);
        }
        let heartbeat_ms = heartbeat.as_ref().map_or(DEFAULT_HEARTBEAT_MS, |(_, ms)| *ms);
        Some(Stream { resume: resume.clone(), heartbeat_ms })
    }

    /// Reports the options that would send a caller's stream again.
    pub(crate) fn refuse_repeats(&self, diagnostics: &mut Diagnostics) {
        for name in self.names.iter().filter(|name| ["retry", "hedge", "resume"].iter().any(|option| *name == option)) {
            diagnostics.report(name, format_args!("a stream from the caller cannot be sent again: remove `{name}`"));
        }
    }

    /// Stores one option. An unknown option or an invalid value is reported.
    fn set(&mut self, setting: Setting, diagnostics: &mut Diagnostics) {
        let name = setting.name.to_string();
        if METHOD_OPTIONS.contains(&name.as_str()) {
            self.names.push(setting.name.clone());
        }
        match name.as_str() {
            "name" => self.name = setting.text(diagnostics),
            "aliases" => self.aliases = wire_names(setting.texts(diagnostics), diagnostics),
            "read_only" => self.read_only = setting.flag(diagnostics),
            "idempotent" => self.idempotent = setting.flag(diagnostics),
            "timeout" => self.timeout_ms = setting.duration(diagnostics),
            // Here and for `hedge`, the name of the option is kept too, for later errors to point at.
            "retry" => {
                self.retries = setting.number(diagnostics);
                self.retry = Some(setting.name);
            }
            "hedge" => {
                self.hedge_ms = setting.duration(diagnostics);
                self.hedge = Some(setting.name);
            }
            "detach" => self.detach = setting.switch(diagnostics),
            "urgent" => self.urgent = setting.flag(diagnostics),
            "frees_space" => self.frees_space = setting.flag(diagnostics),
            "timer" => self.timer = setting.flag(diagnostics),
            "task" => self.task = setting.flag(diagnostics),
            name if TASK_OPTIONS.contains(&name) => self.task_options.set(&setting, diagnostics),
            "live" => self.live = setting.flag(diagnostics),
            "err_is_reply" => self.err_is_reply = setting.flag(diagnostics),
            "grpc" => self.grpc = setting.text(diagnostics).and_then(|name| grpc::method(name, diagnostics)),
            // `tool` gives `false`, and `tool = "opt-in"` gives `true`.
            "tool" => self.tool = setting.flag_or("opt-in", diagnostics).map(|is_opt_in| (setting.name, is_opt_in)),
            "resume" => {
                self.resume = setting.pair(diagnostics).map(|(argument, item)| ResumeFields { argument, item });
            }
            "heartbeat" => self.heartbeat = setting.duration(diagnostics).map(|ms| (setting.name, ms)),
            "deprecated" => self.deprecated = setting.text(diagnostics),
            _ => unknown(&setting.name, "rpc", METHOD_OPTIONS, diagnostics),
        }
    }

    /// Reports options that contradict each other, and keeps the safe ones.
    fn check(&mut self, diagnostics: &mut Diagnostics) {
        if let Some(idempotent) = &self.idempotent
            && self.read_only.is_some()
        {
            diagnostics.report(idempotent, "`read_only` implies `idempotent`: remove this");
        }
        if self.task.is_none()
            && let Some(option) = self.names.iter().find(|name| TASK_OPTIONS.iter().any(|option| *name == option))
        {
            diagnostics.report(option, format_args!("`{option}` is for tasks: add `task`, or remove it"));
        }
        if let Some(hedge) = &self.hedge
            && self.read_only.is_none()
        {
            let message = "`hedge` sends a second copy of a call, so the method must be `read_only`";
            diagnostics.report(hedge, message);
            self.hedge_ms = None;
        }
        if let Some(retry) = &self.retry
            && self.idempotency() == Idempotency::None
        {
            let message = "`retry` may execute a call twice, so the method must be `read_only` or `idempotent`";
            diagnostics.report(retry, message);
            self.retries = None;
        }
    }
}

/// If the method has the option `upgrade`, returns the token `upgrade` and the names of the other options, for errors
/// to point at.
pub(crate) fn upgrade_options(attributes: &[Attribute], diagnostics: &mut Diagnostics) -> Option<(Ident, Vec<Ident>)> {
    // Errors are held back until `upgrade` is found. A method without it goes on to `MethodAttributes::parse`, which
    // would report them a second time.
    let mut errors = Diagnostics::default();
    let mut seen = BTreeSet::new();
    let mut all = Vec::new();
    for attribute in attributes.iter().filter(|attribute| is_rpc(attribute)) {
        if let Meta::List(list) = &attribute.meta {
            all.extend(settings(list.tokens.clone(), &mut seen, &mut errors));
        }
    }
    let position = all.iter().position(|setting| setting.name == "upgrade")?;
    let upgrade = all.remove(position);
    if let Err(errors) = errors.into_result() {
        for error in errors {
            diagnostics.push(error);
        }
    }
    // `flag` reports a value after `upgrade`, and always returns the name.
    Some((upgrade.flag(diagnostics)?, all.into_iter().map(|setting| setting.name).collect()))
}

/// Whether a method has an option, whatever errors its attributes have.
pub(crate) fn has_option(attributes: &[Attribute], option: &str) -> bool {
    MethodAttributes::parse(attributes, &mut Diagnostics::default()).names.iter().any(|name| name == option)
}

/// Whether this is `#[rpc]`, with any path.
pub(crate) fn is_rpc(attribute: &Attribute) -> bool {
    is_named(attribute.path(), "rpc")
}

/// Reports and removes a `#[rpc]` in a `cfg_attr`, which neither the macro nor the source scan can evaluate.
pub(crate) fn reject_conditional(attributes: &mut Vec<Attribute>, diagnostics: &mut Diagnostics) {
    attributes.retain(|attribute| {
        let Some(place) = conditional(attribute, "rpc") else { return true };
        diagnostics
            .report_at(place, "`#[rpc]` cannot be inside `cfg_attr`: write two methods, each with its own `#[cfg]`");
        false
    });
}

/// The place of the attribute `name` in this one, if this is a `cfg_attr` that contains it.
pub(crate) fn conditional(attribute: &Attribute, name: &str) -> Option<Span> {
    if !attribute.path().is_ident("cfg_attr") {
        return None;
    }
    let tokens = attribute.meta.require_list().ok()?.tokens.clone();
    // The condition comes before the first comma, and the attributes after it.
    let mut attributes = tokens.into_iter().skip_while(|token| token.to_string() != ",");
    attributes.find(|token| token.to_string() == name).map(|token| token.span())
}
