//! The option `rename_all`: the wire names of parameters, in the cases that serde has for the fields of a struct.

use syn::LitStr;
use syn::ext::IdentExt;

use super::diagnostics::Diagnostics;
use super::model::Method;
use super::names::pascal;

/// A way to write a name of several words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Case {
    Camel,
    Pascal,
    Snake,
    ScreamingSnake,
    Kebab,
    ScreamingKebab,
}

/// The values of the option. For a field, serde keeps the underscores in lower and upper case.
const CASES: [(&str, Case); 8] = [
    ("camelCase", Case::Camel),
    ("PascalCase", Case::Pascal),
    ("snake_case", Case::Snake),
    ("SCREAMING_SNAKE_CASE", Case::ScreamingSnake),
    ("kebab-case", Case::Kebab),
    ("SCREAMING-KEBAB-CASE", Case::ScreamingKebab),
    ("lowercase", Case::Snake),
    ("UPPERCASE", Case::ScreamingSnake),
];

impl Case {
    /// The case that `text` names. Reports any other text.
    pub(super) fn parse(text: &LitStr, diagnostics: &mut Diagnostics) -> Option<Self> {
        let word = text.value();
        let found = CASES.iter().find(|(name, _)| *name == word);
        if found.is_none() {
            let names = CASES.map(|(name, _)| format!("\"{name}\"")).join(", ");
            diagnostics.report(text, format_args!("`rename_all` must be one of {names}, not \"{word}\""));
        }
        found.map(|(_, case)| *case)
    }

    /// Gives a wire name to each parameter that has none of its own, and reports two that have the same.
    ///
    /// This runs after the method is parsed, because a parameter with a name is never the whole message.
    pub(super) fn rename_parameters(self, method: &mut Method, diagnostics: &mut Diagnostics) {
        let parameters = &mut method.parameters.list;
        for parameter in parameters.iter_mut().filter(|parameter| parameter.name.is_none()) {
            parameter.name = Some(self.apply(&parameter.ident.unraw().to_string()));
        }
        for (index, parameter) in parameters.iter().enumerate() {
            let name = parameter.wire_name();
            if let Some(other) = parameters[..index].iter().find(|other| other.wire_name() == name) {
                let message = format_args!(
                    "`{}` has the wire name `{name}` too: choose another with `#[rpc(name = \"..\")]`",
                    other.ident
                );
                diagnostics.report(&parameter.ident, message);
            }
        }
    }

    /// A name that is written in snake case, in this case.
    fn apply(self, name: &str) -> String {
        match self {
            Self::Camel => {
                let words = name.trim_start_matches('_');
                let (first, others) = words.split_once('_').unwrap_or((words, ""));
                format!("{first}{}", pascal(others))
            }
            Self::Pascal => pascal(name),
            Self::Snake => name.to_owned(),
            Self::ScreamingSnake => name.to_ascii_uppercase(),
            Self::Kebab => name.replace('_', "-"),
            Self::ScreamingKebab => name.to_ascii_uppercase().replace('_', "-"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CASES, Case};

    #[test]
    fn names_are_those_that_serde_gives_to_fields() {
        let expected =
            ["pageSize", "PageSize", "page_size", "PAGE_SIZE", "page-size", "PAGE-SIZE", "page_size", "PAGE_SIZE"];
        assert_eq!(CASES.map(|(_, case)| case.apply("page_size")), expected);
        let names = ["id", "_unused", "line_2", "type_", "über_all"].map(|name| Case::Camel.apply(name));
        assert_eq!(names, ["id", "unused", "line2", "type", "überAll"]);
    }
}
