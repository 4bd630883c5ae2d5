//! Guesses from names which value a field asks for, such as the reply of `place_order` for `order_id`.

/// Words that say only that a value identifies something.
const IDENTIFYING: [&str; 10] = ["id", "number", "no", "nr", "key", "code", "ref", "reference", "token", "uuid"];

/// The words of one or more names, in lower case and without a plural `s`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Words {
    /// What the names are about.
    subjects: Vec<String>,
    /// Whether one of them is a word such as `id`.
    pub(super) is_identifying: bool,
}

impl Words {
    /// Splits a name such as `order_ids` or `OrderId`. Of a wire name, the service's prefix is left out.
    pub(super) fn of(name: &str) -> Self {
        let name = name.rsplit('.').next().unwrap_or(name);
        let mut spaced = String::new();
        for letter in name.chars() {
            if letter.is_uppercase() {
                spaced.push(' ');
            }
            spaced.extend(letter.to_lowercase());
        }
        let mut words = Self::default();
        for word in spaced.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty()) {
            let singular = word.strip_suffix('s').unwrap_or(word);
            if IDENTIFYING.contains(&singular) {
                words.is_identifying = true;
            } else {
                words.subjects.push(singular.to_owned());
            }
        }
        words
    }

    /// These words and those of another name.
    pub(super) fn and(mut self, other: &Self) -> Self {
        self.subjects.extend_from_slice(&other.subjects);
        self.is_identifying |= other.is_identifying;
        self
    }

    /// Whether they name nothing in particular, as `id` does.
    pub(super) fn is_bare(&self) -> bool {
        self.subjects.is_empty()
    }

    pub(super) fn share_subject(&self, other: &Self) -> bool {
        self.subjects.iter().any(|subject| other.subjects.contains(subject))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_related_by_their_subjects() {
        for (one, other, expected) in [
            ("order_id", "shop.place_order", true),
            ("OrderId", "orders", true),
            ("orderIds", "order", true),
            ("order_id", "item_id", false),
            ("shop", "shop.place_order", false),
        ] {
            assert_eq!(Words::of(one).share_subject(&Words::of(other)), expected, "{one} and {other}");
        }
        assert!(Words::of("ids").is_bare() && Words::of("ids").is_identifying);
        assert!(!Words::of("cents").is_identifying);
    }
}
