//! The methods under test, and the rules for their messages.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use traitwire_schema::generator::Document;
use traitwire_schema::{Catalogue, MessageDecoder, MethodDescriptor};

use super::rule::{Rule, Violation};
use super::target::{Observation, Outcome, Request, Target};
use crate::codegen::is_unencodable;
use crate::dispatch::unknown_method;
use crate::error::{RpcError, RpcResult};
use crate::log::Excerpt;

pub(super) struct Contract {
    catalogue: Catalogue,
    messages: BTreeMap<&'static str, Messages>,
    /// The methods for which the check generates calls.
    pub(super) called: Vec<&'static MethodDescriptor>,
    pub(super) skipped: Vec<&'static str>,
    /// The methods that only timers call, if the check can see them run.
    pub(super) timers: Vec<&'static str>,
}

struct Messages {
    arguments: Document,
    reply: Returned,
    error: Option<Returned>,
}

/// A message from a service to its caller.
struct Returned {
    document: Document,
    decoder: MessageDecoder,
}

impl Contract {
    pub(super) fn new(target: &dyn Target, skipped: &[String]) -> Result<Self, String> {
        let catalogue = Catalogue::new(&target.services()).map_err(|error| error.to_string())?;
        let messages =
            catalogue.methods().map(|(_, method)| (method.name, Messages::new(&catalogue, method))).collect();
        let mut contract = Self { catalogue, messages, called: Vec::new(), skipped: Vec::new(), timers: Vec::new() };
        for name in skipped {
            let method = contract.method(name).map_err(|error| format!("cannot skip: {}", error.message()))?;
            contract.skipped.push(method.name);
        }
        for (_, method) in contract.catalogue.methods() {
            // The streams of a replicated service are generated. Their items are its events and the replies to queries.
            let is_generated = target.is_replicated() && method.is_stream();
            if !is_generated && !contract.skipped.contains(&method.name) {
                contract.called.push(method);
            }
        }
        if contract.called.is_empty() {
            return Err("there is no method to check: all are skipped, or the server has no annotated trait".to_owned());
        }
        if target.is_replicated() {
            let timers = contract.catalogue.services().iter().flat_map(|service| service.timers);
            contract.timers = timers.map(|timer| timer.name).collect();
        }
        Ok(contract)
    }

    pub(super) fn method(&self, name: &str) -> RpcResult<&'static MethodDescriptor> {
        let (_, method) = self.catalogue.method(name).ok_or_else(|| unknown_method(self.catalogue.services(), name))?;
        Ok(method)
    }

    /// The schema of a method's arguments, or of each item if it takes a stream.
    pub(super) fn arguments(&self, method: &MethodDescriptor) -> &Document {
        &self.messages[method.name].arguments
    }

    pub(super) fn reply(&self, method: &MethodDescriptor) -> &Document {
        &self.messages[method.name].reply.document
    }

    /// Whether the arguments of a call surely fit their schema.
    pub(super) fn allows(&self, request: &Request) -> bool {
        let document = self.arguments(request.method);
        if request.sends_stream {
            return request
                .arguments
                .as_array()
                .is_some_and(|items| items.iter().all(|item| document.surely_fits(item)));
        }
        document.surely_fits(&request.arguments)
    }

    /// The variants of the enums in the reply or the error of a step. `returned` is what [`Contract::read`] has given.
    pub(super) fn variants(
        &self,
        method: &MethodDescriptor,
        seen: &Observation,
        returned: &[Value],
    ) -> BTreeSet<String> {
        let messages = &self.messages[method.name];
        let message = match seen.outcome {
            Outcome::Replied(_) => Some(&messages.reply),
            Outcome::Failed(_) => messages.error.as_ref(),
            Outcome::None | Outcome::Refused(_) | Outcome::Streaming => None,
        };
        let variants = message.zip(returned.first()).map(|(message, value)| message.document.variants_in(value));
        variants.unwrap_or_default()
    }

    /// Checks all messages of a step, which is a call of `method` or else a wait. Returns them, with the reply first.
    pub(super) fn read(&self, method: Option<&MethodDescriptor>, seen: &Observation) -> Result<Vec<Value>, Violation> {
        let mut values = Vec::new();
        if let Some(MethodDescriptor { name, .. }) = method {
            let messages = &self.messages[name];
            match &seen.outcome {
                Outcome::Replied(json) => values.push(messages.reply.read(json, "reply", name)?),
                Outcome::Failed(error) => {
                    check_encoded(error)?;
                    if let Some(own_error) = &messages.error
                        && let Some(json) = error.typed_json()
                    {
                        values.push(own_error.read(&json, "error", name)?);
                    }
                }
                Outcome::None | Outcome::Refused(_) | Outcome::Streaming => {}
            }
        }
        for (stream, json) in &seen.items {
            values.push(self.messages[stream].reply.read(json, "item", stream)?);
        }
        Ok(values)
    }
}

/// Fails if an error stands for a message that JSON cannot hold.
pub(super) fn check_encoded(error: &RpcError) -> Result<(), Violation> {
    if is_unencodable(error) {
        return Err(Rule::Encodes.broken(format!("The caller gets an error, because {}", error.message())));
    }
    Ok(())
}

impl Messages {
    fn new(catalogue: &Catalogue, method: &MethodDescriptor) -> Self {
        let messages = catalogue.messages(method);
        let document = |message| Document::new(&catalogue.message_document(message));
        let returned = |message, decoder| Returned { document: document(message), decoder };
        Self {
            arguments: document(&messages.arguments),
            reply: returned(&messages.reply, method.reply_decoder),
            error: messages.error.as_ref().zip(method.error).map(|(message, error)| returned(message, error.decoder)),
        }
    }
}

impl Returned {
    fn read(&self, json: &str, role: &str, method: &str) -> Result<Value, Violation> {
        let subject = || format!("The {role} {} of `{method}`", Excerpt(json));
        let undecodable = |error| Rule::Decodes.broken(format!("{} cannot be decoded: {error}", subject()));
        if let Some(decode) = self.decoder.check {
            decode(json).map_err(undecodable)?;
        }
        let value = serde_json::from_str(json).map_err(undecodable)?;
        match self.document.violation(&value) {
            Some(violation) => Err(Rule::FitsSchema.broken(format!("{} does not fit: {violation}", subject()))),
            None => Ok(value),
        }
    }
}
