//! Type hints, and their text.

use crate::schema::dedup;

#[derive(Clone, PartialEq)]
pub(super) enum Hint {
    Any,
    None,
    /// A class of the language or its library, with its arguments if it has any: `int`, `list[str]`.
    Standard(&'static str, Vec<Hint>),
    /// A type that the module declares.
    Declared(String),
    /// The source of each value.
    Literal(Vec<String>),
    Union(Vec<Hint>),
}

impl Hint {
    pub(super) fn plain(class: &'static str) -> Self {
        Self::Standard(class, Vec::new())
    }

    pub(super) fn list(item: Self) -> Self {
        Self::Standard("list", vec![item])
    }

    /// The keys of JSON are strings, also if they stand for integers.
    pub(super) fn dict(value: Self) -> Self {
        Self::Standard("dict", vec![Self::plain("str"), value])
    }

    /// A union as linters want it: flat, with one `Literal` first and `None` last, and without redundant members.
    pub(super) fn union(hints: impl IntoIterator<Item = Self>) -> Self {
        let mut members = Vec::new();
        let mut values = Vec::new();
        for member in hints.into_iter().flat_map(Self::into_members) {
            match member {
                Self::Any => return Self::Any,
                Self::Literal(more) => values.extend(more),
                other => members.push(other),
            }
        }
        dedup(&mut members);
        dedup(&mut values);
        if members.contains(&Self::plain("str")) {
            values.retain(|value| !value.starts_with('"'));
        }
        if members.contains(&Self::plain("float")) {
            members.retain(|member| *member != Self::plain("int"));
        }
        if !values.is_empty() {
            members.insert(0, Self::Literal(values));
        }
        members.sort_by_key(|member| *member == Self::None);
        if members.len() > 1 { Self::Union(members) } else { members.pop().unwrap_or(Self::Any) }
    }

    fn into_members(self) -> Vec<Self> {
        match self {
            Self::Union(members) => members,
            other => vec![other],
        }
    }

    pub(super) fn mentions(&self, name: &str) -> bool {
        match self {
            Self::Declared(own) => own == name,
            Self::Standard(_, parts) | Self::Union(parts) => parts.iter().any(|part| part.mentions(name)),
            Self::Any | Self::None | Self::Literal(_) => false,
        }
    }

    pub(super) fn text(&self) -> String {
        self.text_among(&[])
    }

    /// The text within a class that has these `members`. A method `list` hides the type of that name.
    pub(super) fn text_among(&self, members: &[&str]) -> String {
        let texts = |parts: &[Self]| parts.iter().map(|part| part.text_among(members)).collect::<Vec<_>>();
        match self {
            Self::Any => "Any".to_owned(),
            Self::None => "None".to_owned(),
            Self::Standard(class, arguments) => {
                let class = if members.contains(class) { format!("builtins.{class}") } else { (*class).to_owned() };
                if arguments.is_empty() { class } else { format!("{class}[{}]", texts(arguments).join(", ")) }
            }
            Self::Declared(name) => name.clone(),
            Self::Literal(values) => format!("Literal[{}]", values.join(", ")),
            Self::Union(parts) => texts(parts).join(" | "),
        }
    }
}
