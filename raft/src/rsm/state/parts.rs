//! Which parts of a state go into its snapshots.
//!
//! A part that a snapshot lacks has its initial state. It stays out of later snapshots until the cluster uses its
//! service, so that the previous release can still read them.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::dyn_machine::DynMachine;
use crate::rows::serde_context::PLACEHOLDER_FIELD;
use crate::rsm::machine::parts::{Described, Layout, PartType, Tree, join, read_parts};
use crate::rsm::machine::snapshot::read_now;
use crate::rsm::machine::supported::Fields;
use crate::rsm::machine::version::{TABLE, Versions};
use crate::rsm::{Digest, Snapshot};

/// Saves and restores a state machine part by part.
pub(crate) struct Parts {
    types: Option<Tree<PartType>>,
    /// The initial state of each part, if there are several and it can be saved.
    initial: Vec<Option<Vec<u8>>>,
    /// The parts that the last snapshot lacked, and that no command has reached since.
    unused: BTreeSet<usize>,
}

impl Parts {
    /// The machine must be in its initial state.
    pub(crate) fn new(machine: &dyn DynMachine) -> Self {
        let parts = machine.state_parts();
        let initial = parts.iter().filter(|_| parts.len() > 1).map(|part| read_now(|| part.compact_snapshot()).ok());
        Self { types: (machine.machine_type().part_types)(), initial: initial.collect(), unused: BTreeSet::new() }
    }

    /// The fields of a machine in its initial state.
    pub(in crate::rsm) fn fields(&self, machine: &dyn DynMachine) -> Fields {
        let parts: Vec<(_, &dyn Snapshot)> = match &self.types {
            Some(types) => types.leaves().iter().map(|it| it.name()).zip(machine.state_parts()).collect(),
            None => vec![("state".to_owned(), machine)],
        };
        let mut fields = Fields::default();
        for (service, part) in parts {
            let walk = || Digest::without_rows(|digest| part.add_to_digest(digest)).0.sums();
            for path in catch_unwind(AssertUnwindSafe(walk)).unwrap_or_default().keys() {
                let Some(path) = path.strip_prefix("state") else { continue };
                let name = path.trim_end_matches(PLACEHOLDER_FIELD).trim_end_matches('/').replace('/', ".");
                let kind = if path.ends_with(PLACEHOLDER_FIELD) { &mut fields.tables } else { &mut fields.others };
                kind.insert(format!("{TABLE}{service}{name}"));
            }
        }
        fields
    }

    pub(crate) fn layout(&self) -> Option<Layout> {
        self.types.as_ref()?.filter_map(&mut 0, &mut |place, it| (!self.unused.contains(&place)).then(|| it.name()))
    }

    /// The snapshot that [`Parts::layout`] describes, with each part in a form.
    pub(crate) fn save(
        &self,
        machine: &dyn DynMachine,
        form: fn(&dyn Snapshot) -> Box<dyn Read + Send>,
    ) -> Box<dyn Read + Send> {
        let parts = machine.state_parts();
        let mut save = |place, _: &PartType| (!self.unused.contains(&place)).then(|| form(parts[place]));
        self.types.as_ref().and_then(|types| types.filter_map(&mut 0, &mut save)).map_or_else(|| form(machine), join)
    }

    /// Replaces the state, and returns the places of the parts that the snapshot has. Call [`Parts::note_used`] next.
    pub(crate) fn restore(
        &mut self,
        machine: &mut dyn DynMachine,
        described: Described<'_>,
        snapshot: &mut dyn Read,
    ) -> io::Result<Tree<usize>> {
        let Some(types) = &self.types else { return machine.restore(snapshot).map(|()| Tree::Leaf(0)) };
        let mut parts = machine.state_parts_mut();
        self.unused = (0..parts.len()).collect();
        let places = read_parts(types, described, snapshot, &mut |place, part| {
            self.unused.remove(&place);
            parts[place].restore(part)
        })?;
        self.unused.iter().try_for_each(|place| match self.initial[*place].as_deref() {
            Some(mut initial) => parts[*place].restore(&mut initial),
            None => Err(io::Error::other("the initial state of a new service cannot be saved")),
        })?;
        Ok(places)
    }

    /// Notes the first commands of a log that does not name its parts. Services with other commands came later.
    pub(crate) fn note_first_commands(&mut self, commands: Option<&BTreeSet<String>>) {
        let types = self.types.as_ref().map(Tree::leaves).unwrap_or_default();
        let has_commands =
            |part: &PartType| part.services.iter().flat_map(|it| it.methods).any(|it| !it.is_read_only());
        if types.iter().any(|part| part.has_any(commands)) {
            self.unused = (0..types.len()).filter(|place| has_commands(types[*place])).collect();
        }
    }

    /// Notes which commands and versions the log allows. Returns whether that brings a part into use.
    pub(crate) fn note_used(&mut self, commands: Option<&BTreeSet<String>>, versions: &Versions) -> bool {
        let (types, before) = (self.types.as_ref().map(Tree::leaves).unwrap_or_default(), self.unused.len());
        let is_raised = |part: &PartType| part.services.iter().any(|it| versions.get(it.version_name()) > 1);
        self.unused.retain(|place| !types[*place].has_any(commands) && !is_raised(types[*place]));
        self.unused.len() < before
    }
}
