//! The parts of a state, one for each service. Snapshots name them, so a release can add services.

use std::collections::BTreeSet;
use std::io::{self, Read};

use serde::{Deserialize, Serialize};
use traitwire::ServiceDescriptor;
use traitwire::log::Excerpt;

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

/// What a program knows of a part without its state.
#[derive(Debug)]
pub struct PartType {
    pub(crate) services: Vec<&'static ServiceDescriptor>,
    pub(crate) check: Check,
}

/// What a snapshot says about its parts. One without a layout tells by the commands of its cluster.
#[derive(Clone, Copy)]
pub(crate) struct Described<'a> {
    pub(crate) layout: Option<&'a Layout>,
    pub(crate) commands: Option<&'a BTreeSet<String>>,
}

/// Checks that each part of a snapshot can be restored.
pub(crate) fn check(types: &Tree<PartType>, described: Described<'_>, snapshot: &mut dyn Read) -> io::Result<()> {
    let leaves = types.leaves();
    read_parts(types, described, snapshot, &mut |place, part| (leaves[place].check)(part)).map(drop)
}

/// Takes a part of a snapshot, with its place among those of this program.
type ReadPart<'a> = dyn FnMut(usize, &mut dyn Read) -> io::Result<()> + 'a;

pub(in crate::rsm) fn read_parts(
    types: &Tree<PartType>,
    described: Described<'_>,
    snapshot: &mut dyn Read,
    read: &mut ReadPart<'_>,
) -> io::Result<Tree<usize>> {
    let Some(layout) = described.layout else { return read_unnamed((types, 0), described, snapshot, read) };
    let places = match_names(&layout.leaves(), &types.leaves().iter().map(|it| it.name()).collect::<Vec<_>>())?;
    let places = layout.filter_map(&mut 0, &mut |position, _| Some(places[position])).expect("a tree has a leaf");
    places.read(snapshot, read).map(|()| places)
}

/// Reads the parts from a place on. Where this program has a pair, the snapshot may have a single part.
fn read_unnamed(
    (types, place): (&Tree<PartType>, usize),
    described: Described<'_>,
    snapshot: &mut dyn Read,
    read: &mut ReadPart<'_>,
) -> io::Result<Tree<usize>> {
    let mut beginning = Vec::new();
    snapshot.take(size_of::<u32>() as u64).read_to_end(&mut beginning)?;
    let mut snapshot = beginning.as_slice().chain(snapshot);
    let (Tree::Pair(pair), true) = (types, pieces::may_be_joined(&beginning)) else {
        let place = place + types.leaves().iter().position(|it| it.has_any(described.commands)).unwrap_or(0);
        return read(place, &mut snapshot).map(|()| Tree::Leaf(place));
    };
    let first =
        pieces::read_first(&mut snapshot, &mut |first| read_unnamed((&pair[0], place), described, first, read))?;
    let second = read_unnamed((&pair[1], place + pair[0].leaves().len()), described, &mut snapshot, read)?;
    Ok(Tree::Pair(Box::new([first, second])))
}

/// The place of each saved part among those of this program. A service may have been renamed if none was added.
fn match_names(saved: &[&String], own: &[String]) -> io::Result<Vec<usize>> {
    let mut places = Vec::new();
    for (position, name) in saved.iter().enumerate() {
        let named = (0..own.len()).find(|place| own[*place] == **name && !places.contains(place));
        let is_renamed = saved.len() == own.len() && !saved.contains(&&own[position]);
        places.push(named.or(is_renamed.then_some(position)).ok_or_else(|| {
            let message = format!("it holds the state of the service `{}`, which this binary lacks", Excerpt(name));
            io::Error::new(io::ErrorKind::InvalidData, message)
        })?);
    }
    Ok(places)
}

pub(in crate::rsm) fn join(parts: Tree<Box<dyn Read + Send>>) -> Box<dyn Read + Send> {
    match parts {
        Tree::Leaf(part) => part,
        Tree::Pair(pair) => {
            let [first, second] = (*pair).map(join);
            pieces::join(first, second)
        }
    }
}

impl PartType {
    pub(in crate::rsm) fn name(&self) -> String {
        self.services.first().map_or("", |service| service.version_name()).to_owned()
    }

    pub(in crate::rsm) fn has_any(&self, commands: Option<&BTreeSet<String>>) -> bool {
        commands.into_iter().flatten().any(|name| self.services.iter().any(|service| service.method(name).is_some()))
    }
}

impl<T> Tree<T> {
    pub(in crate::rsm) fn leaves(&self) -> Vec<&T> {
        match self {
            Self::Leaf(leaf) => vec![leaf],
            Self::Pair(pair) => pair.iter().flat_map(Self::leaves).collect(),
        }
    }

    /// Maps each leaf with its place, which counts on from `next`.
    pub(in crate::rsm) fn filter_map<U>(
        &self,
        next: &mut usize,
        map: &mut dyn FnMut(usize, &T) -> Option<U>,
    ) -> Option<Tree<U>> {
        match self {
            Self::Leaf(leaf) => {
                *next += 1;
                map(*next - 1, leaf).map(Tree::Leaf)
            }
            Self::Pair(pair) => match pair.each_ref().map(|half| half.filter_map(next, map)) {
                [Some(first), Some(second)] => Some(Tree::Pair(Box::new([first, second]))),
                [first, second] => first.or(second),
            },
        }
    }
}

impl Tree<usize> {
    fn read(&self, snapshot: &mut dyn Read, read: &mut ReadPart<'_>) -> io::Result<()> {
        match self {
            Self::Leaf(place) => read(*place, snapshot),
            Self::Pair(pair) => {
                pieces::read_first(snapshot, &mut |first| pair[0].read(first, read))?;
                pair[1].read(snapshot, read)
            }
        }
    }

    /// Adds the parts at these places to a digest, as a program with only those would.
    pub(crate) fn add_parts_to(&self, digest: &mut Digest, parts: &[&dyn Snapshot]) {
        match self {
            Self::Leaf(place) => parts[*place].add_to_digest(digest),
            Self::Pair(pair) => {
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
        for (saved, own, places) in [
            ("a", "ba", Some(vec![1])),
            ("ab", "bca", Some(vec![2, 0])),
            ("aa", "aab", Some(vec![0, 1])),
            ("ab", "ax", Some(vec![0, 1])),
            ("ab", "a", None),
            ("ab", "bx", None),
            ("a", "xy", None),
        ] {
            let [saved, own] = [saved, own].map(|names| names.chars().map(String::from).collect::<Vec<_>>());
            assert_eq!(match_names(&saved.iter().collect::<Vec<_>>(), &own).ok(), places, "{saved:?} in {own:?}");
        }
    }
}
