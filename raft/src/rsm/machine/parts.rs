//! The parts of a state, one for each service. Snapshots name them, so a release can add services.
//!
//! Services are combined in pairs, so the parts form a binary tree. A snapshot joins the two halves of each pair with
//! [`pieces`]. The *position* of a part is its position among the leaves of this binary's tree, counted from 0.

use std::collections::BTreeSet;
use std::io::{self, Read};

use serde::{Deserialize, Serialize};
use traitwire::ServiceDescriptor;
use traitwire::log::Excerpt;

use super::cbor::Survey;
use super::pieces;
use crate::rsm::{Digest, Snapshot};
use crate::storage::Check;

/// Parts, nested as the pairs of their services are.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
#[non_exhaustive]
pub enum Tree<T> {
    /// One part.
    Leaf(T),
    /// Two groups of parts.
    Pair(Box<[Self; 2]>),
}

/// The names of the parts of a snapshot.
pub(crate) type Layout = Tree<String>;

/// What a binary knows of a part without its state.
#[derive(Debug)]
pub struct PartType {
    pub(crate) services: Vec<&'static ServiceDescriptor>,
    pub(crate) check: Check,
    pub(crate) survey: TakeSurvey,
}

/// [`Snapshot::survey_snapshot`] of some type.
pub(crate) type TakeSurvey = fn(&mut dyn Read) -> io::Result<Survey>;

/// What a snapshot says about its parts.
#[derive(Clone, Copy)]
pub(crate) struct SavedParts<'a> {
    /// `None` if the snapshot does not name its parts.
    pub(crate) layout: Option<&'a Layout>,
    /// The names of the commands of its cluster. Without a layout, they show which service a part belongs to.
    pub(crate) commands: Option<&'a BTreeSet<String>>,
}

/// Checks that each part of a snapshot can be restored.
pub(crate) fn check(types: &Tree<PartType>, described: SavedParts<'_>, snapshot: &mut dyn Read) -> io::Result<()> {
    let types_by_position = types.leaves();
    read_parts(types, described, snapshot, &mut |position, part| (types_by_position[position].check)(part))?;
    Ok(())
}

/// Like [`check`], and returns the survey of all parts.
pub(crate) fn survey(types: &Tree<PartType>, described: SavedParts<'_>, snapshot: &mut dyn Read) -> io::Result<Survey> {
    let types_by_position = types.leaves();
    let mut survey = Survey::default();
    read_parts(types, described, snapshot, &mut |position, part| {
        let part_type = types_by_position[position];
        survey.add_part(&part_type.name(), (part_type.survey)(part)?);
        Ok(())
    })?;
    Ok(survey)
}

/// Reads one part of a snapshot, given its position in this binary.
type ReadPart<'a> = dyn FnMut(usize, &mut dyn Read) -> io::Result<()> + 'a;

/// Passes each part of a snapshot to `read`, with its position in this binary. Returns those positions, nested as the
/// parts are in the snapshot. Fails if the snapshot names a part that this binary lacks.
pub(in crate::rsm) fn read_parts(
    types: &Tree<PartType>,
    described: SavedParts<'_>,
    snapshot: &mut dyn Read,
    read: &mut ReadPart<'_>,
) -> io::Result<Tree<usize>> {
    let Some(layout) = described.layout else { return read_unnamed(types, 0, described, snapshot, read) };
    let own_names: Vec<String> = types.leaves().into_iter().map(PartType::name).collect();
    let positions = match_names(&layout.leaves(), &own_names)?;
    // This is the layout with each name replaced by its position in this binary.
    let tree = layout.filter_map(&mut 0, &mut |saved_at, _| Some(positions[saved_at])).expect("a tree has a leaf");
    tree.read(snapshot, read)?;
    Ok(tree)
}

/// Passes each part of a snapshot without a layout to `read`, with its position in this binary, and returns those
/// positions as a tree. The snapshot is taken to be nested like `types`. That is a subtree of this binary's parts,
/// whose first leaf has the position `first_position`.
///
/// Where this binary has a pair, the snapshot may have a single part, because a service has been added since.
fn read_unnamed(
    types: &Tree<PartType>,
    first_position: usize,
    described: SavedParts<'_>,
    snapshot: &mut dyn Read,
    read: &mut ReadPart<'_>,
) -> io::Result<Tree<usize>> {
    // The first four bytes show whether this is a pair. They are put back afterwards.
    let mut beginning = Vec::new();
    snapshot.take(size_of::<u32>() as u64).read_to_end(&mut beginning)?;
    let mut snapshot = beginning.as_slice().chain(snapshot);

    if let Tree::Pair(pair) = types
        && pieces::may_be_joined(&beginning)
    {
        let [first_types, second_types] = &**pair;
        // This passes the first half to the closure, and leaves `snapshot` at the start of the second.
        let first = pieces::read_first(&mut snapshot, &mut |first_half| {
            read_unnamed(first_types, first_position, described, first_half, read)
        })?;
        let second_position = first_position + first_types.leaves().len();
        let second = read_unnamed(second_types, second_position, described, &mut snapshot, read)?;
        return Ok(Tree::Pair(Box::new([first, second])));
    }

    // A single part belongs to the first service that has one of the cluster's commands, or else to the first of all.
    let owner = types.leaves().iter().position(|part| part.has_any_command(described.commands));
    let position = first_position + owner.unwrap_or(0);
    read(position, &mut snapshot)?;
    Ok(Tree::Leaf(position))
}

/// The position in `own` of each saved part, given the names of the saved parts and of this binary's own: `[1, 0]` for
/// the saved `a, b` and the own `b, a`.
///
/// Parts are matched by name, and equal names in their order. A part without a match counts as renamed if the number of
/// parts is the same, and this binary has a new name at its position. Otherwise its state would be lost, which fails.
fn match_names(saved: &[&String], own: &[String]) -> io::Result<Vec<usize>> {
    let mut positions = Vec::new();
    for (saved_position, &name) in saved.iter().enumerate() {
        let same_name = (0..own.len()).find(|position| own[*position] == *name && !positions.contains(position));
        let is_renamed = saved.len() == own.len() && !saved.contains(&&own[saved_position]);
        if let Some(own_position) = same_name {
            positions.push(own_position);
        } else if is_renamed {
            positions.push(saved_position);
        } else {
            let message = format!("it holds the state of the service `{}`, which this binary lacks", Excerpt(name));
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
    }
    Ok(positions)
}

/// Joins the snapshots of all parts into one.
pub(in crate::rsm) fn join(parts: Tree<Box<dyn Read + Send>>) -> Box<dyn Read + Send> {
    match parts {
        Tree::Leaf(part) => part,
        Tree::Pair(pair) => {
            let [first, second] = *pair;
            pieces::join(join(first), join(second))
        }
    }
}

impl PartType {
    /// The name of the part in a layout, which is that of its first service.
    pub(in crate::rsm) fn name(&self) -> String {
        self.services.first().map_or("", |service| service.version_name()).to_owned()
    }

    /// Whether a service of this part has a method with one of these names.
    pub(in crate::rsm) fn has_any_command(&self, commands: Option<&BTreeSet<String>>) -> bool {
        let Some(commands) = commands else { return false };
        commands.iter().any(|name| self.services.iter().any(|service| service.method(name).is_some()))
    }
}

impl<T> Tree<T> {
    /// All leaves, from the first to the last.
    pub(in crate::rsm) fn leaves(&self) -> Vec<&T> {
        match self {
            Self::Leaf(leaf) => vec![leaf],
            Self::Pair(pair) => pair.iter().flat_map(Self::leaves).collect(),
        }
    }

    /// Maps each leaf with its position, which counts on from `next`, and drops the leaves that map to `None`. A pair
    /// that loses one half becomes the other. `None` if no leaf is left.
    pub(in crate::rsm) fn filter_map<U>(
        &self,
        next: &mut usize,
        map: &mut dyn FnMut(usize, &T) -> Option<U>,
    ) -> Option<Tree<U>> {
        match self {
            Self::Leaf(leaf) => {
                let position = *next;
                *next += 1;
                map(position, leaf).map(Tree::Leaf)
            }
            Self::Pair(pair) => {
                let first = pair[0].filter_map(next, map);
                let second = pair[1].filter_map(next, map);
                match (first, second) {
                    (Some(first), Some(second)) => Some(Tree::Pair(Box::new([first, second]))),
                    (Some(half), None) | (None, Some(half)) => Some(half),
                    (None, None) => None,
                }
            }
        }
    }
}

impl Tree<usize> {
    /// Splits a snapshot that is nested like this tree of positions, and passes each part to `read`.
    fn read(&self, snapshot: &mut dyn Read, read: &mut ReadPart<'_>) -> io::Result<()> {
        match self {
            Self::Leaf(position) => read(*position, snapshot),
            Self::Pair(pair) => {
                // This passes the first half to the closure, and leaves `snapshot` at the start of the second.
                pieces::read_first(snapshot, &mut |first| pair[0].read(first, read))?;
                pair[1].read(snapshot, read)
            }
        }
    }

    /// Adds the parts at these positions to a digest, as a binary with only those would.
    pub(crate) fn add_parts_to(&self, digest: &mut Digest, parts: &[&dyn Snapshot]) {
        match self {
            Self::Leaf(position) => parts[*position].add_to_digest(digest),
            Self::Pair(pair) => {
                // The fields of each half go below a name of their own, so that equal field names stay apart.
                digest.add_part("0", |digest| pair[0].add_parts_to(digest, parts));
                digest.add_part("1", |digest| pair[1].add_parts_to(digest, parts));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_can_be_added_moved_and_renamed_but_not_removed() {
        for (saved, own, positions) in [
            ("a", "ba", Some(vec![1])),
            ("ab", "bca", Some(vec![2, 0])),
            ("aa", "aab", Some(vec![0, 1])),
            ("ab", "ax", Some(vec![0, 1])),
            ("ab", "a", None),
            ("ab", "bx", None),
            ("a", "xy", None),
        ] {
            let [saved, own] = [saved, own].map(|names| names.chars().map(String::from).collect::<Vec<_>>());
            assert_eq!(match_names(&saved.iter().collect::<Vec<_>>(), &own).ok(), positions, "{saved:?} in {own:?}");
        }
    }
}
