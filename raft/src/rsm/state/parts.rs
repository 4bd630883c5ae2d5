//! Which parts of a state go into its snapshots.
//!
//! Where several services share a log, the state of each is a *part*. The parts form a tree, nested as the pairs of
//! their services are. The *position* of a part counts the leaves of that tree from the left.
//!
//! A part that a snapshot lacks has its initial state. It stays out of later snapshots until the cluster uses its
//! service, so that the previous release can still read them.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::dyn_machine::DynMachine;
use crate::rsm::machine::parts::{Layout, PartType, SavedParts, Tree, join, read_parts};
use crate::rsm::machine::snapshot::read_now;
use crate::rsm::machine::supported::Fields;
use crate::rsm::machine::version::{TABLE, Versions};
use crate::rsm::{Digest, Snapshot};

/// Saves and restores a state machine part by part.
pub(crate) struct Parts {
    /// The parts of this binary. `None` for a state machine that is not made of replicated services, and has no parts.
    types: Option<Tree<PartType>>,
    /// The initial state of each part, if there are several and it can be saved.
    initial: Vec<Option<Vec<u8>>>,
    /// The positions of the parts that the last snapshot lacked, and that no command has reached since.
    unused: BTreeSet<usize>,
}

impl Parts {
    /// Saves the initial state of each part, to which `restore` resets a part that a snapshot lacks. So the machine
    /// must be in its initial state.
    pub(crate) fn new(machine: &dyn DynMachine) -> Self {
        let parts = machine.state_parts();
        let mut initial = Vec::new();
        // A snapshot cannot lack the only part.
        if parts.len() > 1 {
            initial = parts.iter().map(|part| read_now(|| part.snapshot()).ok()).collect();
        }
        Self { types: (machine.machine_type().part_types)(), initial, unused: BTreeSet::new() }
    }

    /// Lists the fields of a machine in its initial state, and tells its tables from the other fields. Each is named as
    /// the version of a table is, such as `table:jobs.open` for the field `open` of the service `jobs`.
    pub(in crate::rsm) fn fields(&self, machine: &dyn DynMachine) -> Fields {
        let named_parts: Vec<(String, &dyn Snapshot)> = match &self.types {
            Some(types) => types.leaves().into_iter().map(PartType::name).zip(machine.state_parts()).collect(),
            None => vec![("state".to_owned(), machine)],
        };
        let mut fields = Fields::default();
        for (service, part) in named_parts {
            // A digest has a hash for each field, under a path such as `state/open`. Without its rows, a table appears
            // as a placeholder below its own path.
            let take_digest = || {
                let (digest, _) = Digest::without_rows(|digest| part.add_to_digest(digest));
                digest
            };
            // If the state's own code panics while it is hashed, this part lists no fields.
            let digest = catch_unwind(AssertUnwindSafe(take_digest)).unwrap_or_default();
            let name = |path: &str| Some(format!("{TABLE}{service}{}", path.strip_prefix("state")?.replace('/', ".")));
            let sums = digest.sums();
            fields.others.extend(sums.keys().filter_map(|path| name(path)));
            // Only serde's fields are those of the snapshots too.
            if part.is_copied_by_snapshots() {
                let outermost = sums.keys().filter_map(|path| path.strip_prefix("state/")?.split('/').next());
                // Names such as `{}`, `<table>` and `0` are no fields of a struct.
                let named = outermost.filter(|field| field.starts_with(char::is_alphabetic));
                fields.outermost.extend(named.map(|field| format!("{service}.{field}")));
            }
            for (path, row_type) in digest.tables() {
                fields.tables.extend(name(&path).map(|name| (name, row_type)));
            }
        }
        fields
    }

    /// The names of the fields that have data in this digest of the whole state, with all fields above them, such as
    /// `jobs.open`.
    pub(in crate::rsm) fn names_with_data(&self, digest: &Digest) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for (path, _) in digest.sums().iter().filter(|(_, sum)| **sum != 0) {
            let Some((mut name, fields)) = service_of(self.types.as_ref(), path) else { continue };
            for field in fields.split('/') {
                name = format!("{name}.{field}");
                names.insert(name.clone());
            }
        }
        names
    }

    /// The names of the parts that the next snapshot holds. `None` if no part is in use, or the machine has none.
    pub(crate) fn layout(&self) -> Option<Layout> {
        self.map_used(|_, part_type| part_type.name())
    }

    /// Takes a snapshot of each part that is in use, and joins them from left to right. A state machine
    /// that has no parts, or none in use, is encoded whole.
    pub(crate) fn save(&self, machine: &dyn DynMachine) -> Box<dyn Read + Send> {
        let parts = machine.state_parts();
        match self.map_used(|position, _part_type| parts[position].snapshot()) {
            Some(snapshots) => join(snapshots),
            None => machine.snapshot(),
        }
    }

    /// The tree of the parts in use, with what `map` makes of the position and the type of each. `None` if it is empty.
    fn map_used<T>(&self, map: impl Fn(usize, &PartType) -> T) -> Option<Tree<T>> {
        let mut next_position = 0;
        self.types.as_ref()?.filter_map(&mut next_position, &mut |position, part_type| {
            if self.unused.contains(&position) { None } else { Some(map(position, part_type)) }
        })
    }

    /// Replaces the state, and returns the positions of the parts that the snapshot has. The others get their initial
    /// state, and count as unused. Call [`Parts::note_used`] next.
    pub(crate) fn restore(
        &mut self,
        machine: &mut dyn DynMachine,
        described: SavedParts<'_>,
        snapshot: &mut dyn Read,
    ) -> io::Result<Tree<usize>> {
        let Some(types) = &self.types else {
            machine.restore(snapshot)?;
            return Ok(Tree::Leaf(0));
        };
        let mut parts = machine.state_parts_mut();
        // All parts count as unused, until the snapshot turns out to have them.
        self.unused = (0..parts.len()).collect();
        let positions = read_parts(types, described, snapshot, &mut |position, saved_part| {
            self.unused.remove(&position);
            parts[position].restore(saved_part)
        })?;
        for &position in &self.unused {
            let Some(mut initial) = self.initial[position].as_deref() else {
                return Err(io::Error::other("the initial state of a new service cannot be saved"));
            };
            parts[position].restore(&mut initial)?;
        }
        Ok(positions)
    }

    /// Begins to work out which parts are in use, for a log that does not name its parts. `commands` are the first that
    /// the log lists, and a service with none among them was added later.
    ///
    /// If any part has one of `commands`, this marks all parts as unused, except those whose methods only read. Call
    /// `note_used` next, which brings back the parts that have one.
    pub(crate) fn note_first_commands(&mut self, commands: Option<&BTreeSet<String>>) {
        let Some(types) = &self.types else { return };
        let types = types.leaves();
        // Commands that belong to no part say nothing about which parts are in use.
        if types.iter().any(|part_type| part_type.has_any_command(commands)) {
            self.unused = (0..types.len()).filter(|position| has_commands(types[*position])).collect();
        }
    }

    /// Brings each part into use of which the log knows a command, or has raised a version. Returns whether any of
    /// those was unused.
    pub(crate) fn note_used(&mut self, commands: Option<&BTreeSet<String>>, versions: &Versions) -> bool {
        let Some(types) = &self.types else { return false };
        let types = types.leaves();
        let is_used = |part_type: &PartType| {
            part_type.has_any_command(commands)
                || part_type.services.iter().any(|service| versions.get(service.version_name()) > 1)
        };
        let unused_before = self.unused.len();
        self.unused.retain(|position| !is_used(types[*position]));
        self.unused.len() < unused_before
    }
}

/// Splits a path in the digest of a whole state into the name of its service and the rest. `1/state/open` is the field
/// `open` of the second half of a pair.
fn service_of<'a>(types: Option<&Tree<PartType>>, path: &'a str) -> Option<(String, &'a str)> {
    let (first, rest) = path.split_once('/')?;
    match (types, first) {
        (Some(Tree::Pair(pair)), half) => service_of(Some(pair.get(half.parse::<usize>().ok()?)?), rest),
        (Some(Tree::Leaf(part_type)), "state") => Some((part_type.name(), rest)),
        (None, "state") => Some(("state".to_owned(), rest)),
        _ => None,
    }
}

/// Whether a service of this part has a method that may change its state.
fn has_commands(part_type: &PartType) -> bool {
    let mut methods = part_type.services.iter().flat_map(|service| service.methods);
    methods.any(|method| !method.is_read_only())
}
