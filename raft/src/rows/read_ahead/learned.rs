//! The rules of each method, and how far the calls since have borne them out.
//!
//! A rule may fit one call by chance, or name a table that is gone. So each has a credit, which a right prediction
//! raises and a wrong one lowers. A rule is used from its third right call on, and lasts while a third of them are.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::BTreeMap;

use serde_json::Value;

use super::LOOKUPS_PER_CALL_MAX;
use super::arguments::{self, Call};
use super::rule::{PossibleParts, Rule};
use crate::rows::lookup::Lookup;

/// What a right prediction adds to the credit, and what a new rule begins with. A wrong one takes 1.
const RIGHT_CREDIT: u8 = 2;

/// From this credit on, a rule is used until it has none.
const TRUSTED_CREDIT: u8 = 5;

/// So a rule that has stopped being right is gone after this many calls.
const CREDIT_MAX: u8 = 32;

/// A further rule of a method replaces the oldest that is not trusted, which may never apply again.
const RULES_PER_METHOD_MAX: usize = 16;

/// A state machine without a trait may take any text for the name of a method.
const METHODS_MAX: usize = 1_024;
const METHOD_BYTES_MAX: usize = 256;

#[derive(Default)]
pub(super) struct LearnedRules {
    /// No list is empty.
    by_method: BTreeMap<String, Vec<Rated>>,
    trusted_count: u64,
}

struct Rated {
    rule: Rule,
    credit: u8,
    is_trusted: bool,
}

impl LearnedRules {
    /// How many rules have come into use since the start.
    pub(super) fn trusted_count(&self) -> u64 {
        self.trusted_count
    }

    /// The lookups that a call will probably make, each once.
    pub(super) fn predict(&self, call: Call<'_>) -> Vec<Lookup> {
        let mut lookups = Vec::new();
        let Some(rules) = self.by_method.get(call.method) else { return lookups };
        let Some(call) = arguments::parse(call) else { return lookups };
        let predicted = rules.iter().filter(|rated| rated.is_trusted).flat_map(|rated| rated.rule.predict(&call));
        for lookup in predicted.take(LOOKUPS_PER_CALL_MAX) {
            if !lookups.contains(&lookup) {
                lookups.push(lookup);
            }
        }
        lookups
    }

    /// Rates the rules of a method by the lookups of one call, and adds rules for those that none has predicted.
    pub(super) fn learn(&mut self, call: Call<'_>, lookups: &[Lookup]) {
        // A call that was refused before it read anything says nothing about keys.
        if lookups.is_empty() || call.method.len() > METHOD_BYTES_MAX {
            return;
        }
        let Some(values) = arguments::parse(call) else { return };
        let mut rules = self.by_method.remove(call.method).unwrap_or_default();
        let mut unexplained: Vec<_> = lookups.iter().collect();
        for rated in &mut rules {
            let was_trusted = rated.is_trusted;
            rated.rate(&values, &mut unexplained);
            self.trusted_count += u64::from(rated.is_trusted && !was_trusted);
        }
        rules.retain(|rated| rated.credit > 0);
        add_rules(&mut rules, &values, unexplained);
        if !rules.is_empty() && self.by_method.len() < METHODS_MAX {
            self.by_method.insert(call.method.to_owned(), rules);
        }
    }
}

impl Rated {
    /// Changes the credit by one call, and takes the lookups that the rule has predicted out of `unexplained`. So a
    /// rule that only repeats an older one loses its credit.
    fn rate(&mut self, call: &Value, unexplained: &mut Vec<&Lookup>) {
        let predicted: Vec<_> = self.rule.predict(call).collect();
        // The call has another variant, or an empty list.
        if predicted.is_empty() {
            return;
        }
        let count_before = unexplained.len();
        unexplained.retain(|lookup| !predicted.contains(lookup));
        if unexplained.len() < count_before {
            self.credit = (self.credit + RIGHT_CREDIT).min(CREDIT_MAX);
        } else {
            self.credit -= 1;
        }
        self.is_trusted |= self.credit >= TRUSTED_CREDIT;
    }
}

/// Adds a rule for each lookup that has one, as far as there is room.
fn add_rules(rules: &mut Vec<Rated>, call: &Value, mut unexplained: Vec<&Lookup>) {
    if unexplained.is_empty() {
        return;
    }
    let possible = PossibleParts::of(call);
    while !unexplained.is_empty() {
        let Some(rule) = Rule::explain(unexplained.remove(0), &possible) else { continue };
        if rules.len() == RULES_PER_METHOD_MAX {
            let Some(oldest_untrusted) = rules.iter().position(|rated| !rated.is_trusted) else { return };
            rules.remove(oldest_untrusted);
        }
        let predicted: Vec<_> = rule.predict(call).collect();
        // One rule may explain several lookups, such as those of all elements of a list.
        unexplained.retain(|lookup| !predicted.contains(lookup));
        rules.push(Rated { rule, credit: RIGHT_CREDIT, is_trusted: false });
    }
}
