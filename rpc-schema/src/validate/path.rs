//! The place of a value inside another. It becomes text only for a violation, because a caller may send a map with a
//! key of a megabyte, and a long list under it.

use std::fmt;

/// How many characters of a key a path shows.
const NAME_SHOWN_MAX: usize = 128;

/// Reads as `args.entries[0].term`, and is empty for the value as a whole.
pub(crate) enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Item(list, index) => write!(f, "{list}[{index}]"),
            Self::Field(object, name) => {
                if !matches!(object, Self::Root) {
                    write!(f, "{object}.")?;
                }
                match name.char_indices().nth(NAME_SHOWN_MAX) {
                    Some((end, _)) => write!(f, "{}…", &name[..end]),
                    None => f.write_str(name),
                }
            }
        }
    }
}
