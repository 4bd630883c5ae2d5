//! A state machine without its type, so that the node is compiled once for all of them.

use std::any::{Any, type_name};
use std::io::{self, Read};
use std::ops::RangeInclusive;

use super::head::Head;
use crate::rsm::machine::parts;
use crate::rsm::machine::program::Program;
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
                check_state: |snapshot| Self::for_machine::<M>().check_with_head(snapshot),
            }
        }
    }

    /// The versions that a program with this state machine can run.
    pub(crate) fn program(&self) -> Program {
        Program::new((self.service_versions)())
    }

    fn check_parts(&self, head: &Head, state: &mut dyn Read) -> io::Result<()> {
        match (self.part_types)() {
            Some(types) => parts::check(&types, head.described(), state),
            None => (self.check_snapshot)(state),
        }
    }

    fn check_with_head(&self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut snapshot = io::BufReader::new(snapshot);
        let head = Head::read(&mut snapshot)?;
        self.program().can_run(&head.versions).map_err(invalid)?;
        head.effects.check(&mut snapshot, self.check_timer)?.map_err(invalid)?;
        self.check_parts(&head, &mut snapshot)
    }

    /// Checks that the state in a whole snapshot can be read, whatever its versions and timers.
    #[cfg(feature = "cli")]
    pub(crate) fn check_readable(&self, snapshot: &mut dyn Read) -> io::Result<()> {
        let head = Head::read(&mut *snapshot)?;
        head.effects.skip(snapshot)?;
        self.check_parts(&head, snapshot)
    }
}

pub(super) fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
