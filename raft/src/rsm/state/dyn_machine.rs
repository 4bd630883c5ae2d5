//! A state machine without its type, so that the node is compiled once for all of them.

use std::any::{Any, type_name};
use std::io::{self, Read};
use std::ops::RangeInclusive;

use super::header::Head;
use crate::rows::{Backend, RowStore, TablesHeader, read_rows, serde_context};
use crate::rsm::machine::parts;
use crate::rsm::machine::supported::SupportedVersions;
use crate::rsm::{InvalidInput, PartType, RawStateMachine, Tree};
use crate::storage::Check;

/// Any state machine, as a trait object.
pub(crate) trait DynMachine: RawStateMachine + Any {
    fn machine_type(&self) -> &'static MachineType;
}

impl<M: RawStateMachine> DynMachine for M {
    fn machine_type(&self) -> &'static MachineType {
        MachineType::for_machine::<M>()
    }
}

impl dyn DynMachine {
    /// The state machine with its type. Only the generic shell that has erased the type may ask for it.
    pub(crate) fn downcast<M: Any>(&self) -> &M {
        let machine: &dyn Any = self;
        machine.downcast_ref().expect("a shell has the type of its state machine")
    }
}

/// The functions of [`RawStateMachine`] that take no `self`, which a trait object cannot offer.
pub(crate) struct MachineType {
    pub(crate) name: fn() -> &'static str,
    pub(crate) command_names: fn() -> Vec<&'static str>,
    pub(crate) service_versions: fn() -> Vec<(&'static str, RangeInclusive<u32>)>,
    pub(crate) emits_events: fn() -> bool,
    pub(crate) serializes_answers: fn() -> bool,
    pub(crate) check_command: fn(&str) -> Result<Option<&'static str>, InvalidInput>,
    pub(crate) check_timer: fn(&str) -> Result<(), InvalidInput>,
    pub(crate) part_types: fn() -> Option<Tree<PartType>>,
    /// Checks the state machine's own part of a snapshot.
    pub(crate) check_snapshot: Check,
    /// Checks that a whole snapshot, with its head, can be restored.
    pub(crate) check_state: Check,
}

impl MachineType {
    pub(crate) fn for_machine<M: RawStateMachine>() -> &'static Self {
        const {
            &Self {
                name: type_name::<M>,
                command_names: M::command_names,
                service_versions: M::service_versions,
                emits_events: M::emits_events,
                serializes_answers: M::serializes_answers,
                check_command: M::check_command,
                check_timer: M::check_timer_call,
                part_types: M::state_part_types,
                check_snapshot: M::check_snapshot,
                check_state: |snapshot| Self::for_machine::<M>().check_for(Use::Own, snapshot).map(drop),
            }
        }
    }

    /// The versions that a program with this state machine can run.
    pub(crate) fn supported_versions(&self) -> SupportedVersions {
        SupportedVersions::new((self.service_versions)())
    }

    fn check_parts(&self, head: &Head, state: &mut dyn Read) -> io::Result<()> {
        match (self.part_types)() {
            Some(types) => parts::check(&types, head.described(), state),
            None => (self.check_snapshot)(state),
        }
    }

    /// Checks a whole snapshot, with its head. Returns what that says about tables.
    pub(crate) fn check_for(&self, purpose: Use, snapshot: &mut dyn Read) -> io::Result<Option<TablesHeader>> {
        let mut snapshot = io::BufReader::new(snapshot);
        let head = Head::read(&mut snapshot)?;
        let (outline, [mut rest, mut rows]) = (head.outline(), head.split(&mut snapshot)?);
        if purpose == Use::Inspect {
            head.effects.skip(&mut rest)?;
        } else {
            self.supported_versions().can_run(&head.versions).map_err(invalid)?;
            head.effects.check(&mut rest, self.check_timer)?.map_err(invalid)?;
        }
        head.skip_keys(&mut rest)?;
        if !outline.is_full() && matches!(purpose, Use::Receive | Use::Restore) {
            return Err(invalid("it holds only the latest changes of its tables".to_owned()));
        }
        let (checked, found) =
            serde_context::restore(&RowStore::new(Backend::Memory), &outline, || self.check_parts(&head, &mut rest));
        checked?;
        let decodes_rows = matches!(purpose, Use::Restore | Use::Inspect);
        if head.tables.is_some() {
            read_rows(&outline, &mut rows).try_for_each(|row| match row? {
                (table, (key, Some(value))) if decodes_rows => found.check_row(table, &key, &value).map_err(invalid),
                _ => Ok(()),
            })?;
        }
        Ok(head.tables)
    }
}

/// What a snapshot is checked for. A running cluster decodes no rows, because a bad one must not stop its snapshots.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Use {
    Own,
    Receive,
    Restore,
    /// Its versions and timers do not matter.
    Inspect,
}

pub(in crate::rsm) fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
