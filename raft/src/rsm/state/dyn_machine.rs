//! A state machine without its type, so that the node is compiled once for all of them.

use std::any::{Any, type_name};
use std::io::{self, Read};
use std::ops::RangeInclusive;

use super::header::SnapshotHeader;
use crate::rows::serde_context::{self, RestoredTables};
use crate::rows::{Backend, RowStore, TablesHeader, read_rows, skip_rows};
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
    /// Checks that a snapshot of this node, with its header, can be restored.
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

    /// The versions that a binary with this state machine can run.
    pub(crate) fn supported_versions(&self) -> SupportedVersions {
        SupportedVersions::new((self.service_versions)())
    }

    /// Checks the state machine's own bytes in a snapshot.
    fn check_parts(&self, header: &SnapshotHeader, bytes: &mut dyn Read) -> io::Result<()> {
        match (self.part_types)() {
            Some(types) => parts::check(&types, header.saved_parts(), bytes),
            None => (self.check_snapshot)(bytes),
        }
    }

    /// Checks that a snapshot is fit for a purpose, and changes nothing. Returns what its header says about tables, or
    /// `None` if it has none.
    ///
    /// Unless the snapshot is only inspected, this binary must be able to run its versions and timers. A snapshot that
    /// is received or restored must hold all rows. Rows are decoded only if an operator restores or inspects it.
    pub(crate) fn check_for(&self, purpose: Use, snapshot: &mut dyn Read) -> io::Result<Option<TablesHeader>> {
        let mut snapshot = io::BufReader::new(snapshot);
        let header = SnapshotHeader::read(&mut snapshot)?;
        if purpose.needs_all_rows() && !header.tables_header().is_full() {
            return Err(invalid("it holds only the latest changes of its tables".to_owned()));
        }
        let tables = header.read_plain(&mut snapshot, &mut |plain| self.check_plain(purpose, &header, plain))?;

        // Reading the rows checks their order and their number.
        match &header.tables {
            Some(tables_header) if purpose.decodes_rows() => {
                for change in read_rows(tables_header, &mut snapshot) {
                    // A change without a value is a removed row, which has nothing to decode.
                    if let (table, (key, Some(value))) = change? {
                        tables.check_row(table, &key, &value).map_err(invalid)?;
                    }
                }
            }
            Some(tables_header) => skip_rows(tables_header, &mut snapshot)?,
            None => {}
        }
        Ok(header.tables)
    }

    /// Checks the timers and events, the idempotency keys and the state machine, which `plain` has in this order.
    /// Returns the tables of that state.
    fn check_plain(&self, purpose: Use, header: &SnapshotHeader, plain: &mut dyn Read) -> io::Result<RestoredTables> {
        if purpose == Use::Inspect {
            header.effects.skip(plain)?;
        } else {
            self.supported_versions().can_run(&header.versions).map_err(invalid)?;
            // The outer error is that the records cannot be read, and the inner one that this binary cannot run a
            // timer.
            let can_run_timers = header.effects.check(plain, self.check_timer)?;
            can_run_timers.map_err(invalid)?;
        }
        header.skip_keys(plain)?;

        // The tables connect to an empty store. That is enough to learn their types.
        let store = RowStore::new(Backend::Memory);
        let (checked, tables) =
            serde_context::restore(&store, &header.tables_header(), || self.check_parts(header, plain));
        checked?;
        Ok(tables)
    }
}

/// What a snapshot is checked for.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Use {
    /// This node has just saved it.
    Own,
    /// The leader has sent it.
    Receive,
    /// An operator restores it as a backup.
    Restore,
    /// An operator looks into it. Its versions and timers do not matter.
    Inspect,
}

impl Use {
    /// A checkpoint is of use only beside the base of its own node.
    fn needs_all_rows(self) -> bool {
        matches!(self, Self::Receive | Self::Restore)
    }

    /// A running cluster decodes no rows, because a bad one must not stop its snapshots.
    fn decodes_rows(self) -> bool {
        matches!(self, Self::Restore | Self::Inspect)
    }
}

pub(in crate::rsm) fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
