//! A state machine without its type, so that the node is compiled once for all of them.

use std::any::{Any, type_name};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::ops::RangeInclusive;

use traitwire::log::Excerpt;

use super::header::SnapshotHeader;
#[cfg(feature = "cli")]
use crate::rows::Totals;
use crate::rows::{Backend, RowStore, RowTypes, TablesHeader, UnreadableRows, read_rows, serde_context, skip_rows};
use crate::rsm::log::decision::MethodNames;
use crate::rsm::machine::cbor::Survey;
use crate::rsm::machine::parts::{self, TakeSurvey};
use crate::rsm::machine::supported::SupportedVersions;
use crate::rsm::machine::task::TaskType;
use crate::rsm::machine::version::Versions;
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

type CheckVersion = fn(&str, &dyn Fn(&str) -> u32) -> Result<(), InvalidInput>;

/// The functions of [`RawStateMachine`] that take no `self`, which a trait object cannot offer.
pub(crate) struct MachineType {
    pub(crate) name: fn() -> &'static str,
    pub(crate) command_names: fn() -> Vec<&'static str>,
    pausable_methods: fn() -> Vec<(&'static str, &'static [&'static str])>,
    pub(crate) service_versions: fn() -> Vec<(&'static str, RangeInclusive<u32>)>,
    pub(crate) emits_events: fn() -> bool,
    pub(crate) serializes_answers: fn() -> bool,
    pub(crate) check_command: fn(&str) -> Result<Option<&'static str>, InvalidInput>,
    pub(crate) check_command_version: CheckVersion,
    pub(crate) variant_names: fn() -> Option<Vec<String>>,
    pub(crate) variants_in: fn(&str) -> Result<Vec<String>, InvalidInput>,
    pub(crate) check_timer: fn(&str) -> Result<(), InvalidInput>,
    pub(crate) task_types: fn() -> Vec<TaskType>,
    pub(crate) part_types: fn() -> Option<Tree<PartType>>,
    /// Checks the state machine's own part of a snapshot.
    pub(crate) check_snapshot: Check,
    survey_snapshot: TakeSurvey,
    /// Checks that a snapshot of this node, with its header, can be restored.
    pub(crate) check_state: Check,
}

impl MachineType {
    pub(crate) fn for_machine<M: RawStateMachine>() -> &'static Self {
        const {
            &Self {
                name: type_name::<M>,
                command_names: M::command_names,
                pausable_methods: M::pausable_methods,
                service_versions: M::service_versions,
                emits_events: M::emits_events,
                serializes_answers: M::serializes_answers,
                check_command: M::check_command,
                check_command_version: M::check_command_version,
                variant_names: M::variant_names,
                variants_in: M::variants_in,
                check_timer: M::check_timer_call,
                task_types: M::task_types,
                part_types: M::state_part_types,
                check_snapshot: M::check_snapshot,
                survey_snapshot: M::survey_snapshot,
                check_state: |snapshot| Self::for_machine::<M>().check_for(Use::Own, snapshot).map(drop),
            }
        }
    }

    /// The commands, timers and tasks that an operator can pause.
    pub(crate) fn pausable_methods(&self) -> MethodNames {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        (self.pausable_methods)().into_iter().map(|(name, aliases)| (name.to_owned(), owned(aliases))).collect()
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

    /// Like [`MachineType::check_parts`], and compares the saved fields with those of this binary.
    fn survey_parts(&self, header: &SnapshotHeader, bytes: &mut dyn Read) -> io::Result<Survey> {
        if let Some(types) = (self.part_types)() {
            return parts::survey(&types, header.saved_parts(), bytes);
        }
        let mut survey = Survey::default();
        survey.add_part("state", (self.survey_snapshot)(bytes)?);
        Ok(survey)
    }

    /// Compares the state machine's own bytes in a snapshot with the types of this binary, and reads no row.
    #[cfg(feature = "cli")]
    pub(in crate::rsm) fn survey_state(
        &self,
        header: &SnapshotHeader,
        bytes: &mut dyn Read,
    ) -> io::Result<CheckedSnapshot> {
        let store = RowStore::new(Backend::Memory);
        let survey = serde_context::restore(&store, &header.tables_header(), || self.survey_parts(header, bytes))?;
        let row_types = store.row_types.lock().clone();
        let versions = header.versions.clone();
        Ok(CheckedSnapshot {
            tables: header.tables.clone(),
            versions,
            survey,
            row_types,
            unreadable: UnreadableRows::default(),
        })
    }

    /// Checks that a snapshot is fit for a purpose, and changes nothing.
    ///
    /// Unless the snapshot is only inspected, this binary must be able to run its versions and timers. A snapshot that
    /// is received or restored must hold all rows. Rows that cannot be decoded are no error, so that they never stand
    /// between an operator and the other data.
    pub(crate) fn check_for(&self, purpose: Use, snapshot: &mut dyn Read) -> io::Result<CheckedSnapshot> {
        let mut snapshot = io::BufReader::new(snapshot);
        let header = SnapshotHeader::read(&mut snapshot)?;
        if purpose.needs_all_rows() && !header.tables_header().is_full() {
            return Err(invalid("it holds only the latest changes of its tables".to_owned()));
        }
        // The tables connect to an empty store. That is enough to learn their types.
        let store = RowStore::new(Backend::Memory);
        let survey = header.read_plain(&mut snapshot, &mut |plain| {
            self.check_records(purpose, &header, plain)?;
            serde_context::restore(&store, &header.tables_header(), || {
                // A node's own snapshot has the fields of its binary.
                if purpose == Use::Own {
                    return self.check_parts(&header, plain).map(|()| Survey::default());
                }
                self.survey_parts(&header, plain)
            })
        })?;
        let row_types = store.row_types.lock().clone();

        // Reading the rows checks their order and their number.
        let mut unreadable = UnreadableRows::default();
        match &header.tables {
            Some(tables_header) if purpose.decodes_rows() => {
                for change in read_rows(tables_header, &mut snapshot) {
                    // A removed row has nothing to decode, and nothing will read one of a table that this binary lacks.
                    if let (table, (key, Some(value))) = change?
                        && let Some(row_type) = row_types.get(&table)
                    {
                        unreadable.try_row(table, row_type, &key, &value);
                    }
                }
            }
            Some(tables_header) if purpose != Use::Start => skip_rows(tables_header, &mut snapshot)?,
            Some(_) | None => {}
        }
        Ok(CheckedSnapshot { tables: header.tables, versions: header.versions, survey, row_types, unreadable })
    }

    /// Consumes and checks the timers and events, and then the idempotency keys.
    fn check_records(&self, purpose: Use, header: &SnapshotHeader, plain: &mut dyn Read) -> io::Result<()> {
        if matches!(purpose, Use::Inspect | Use::Start) {
            header.effects.skip(plain)?;
        } else {
            self.supported_versions().can_run(&header.versions).map_err(invalid)?;
            // The outer error is that the records cannot be read, and the inner one that this binary cannot run a
            // timer.
            let can_run_timers = header.effects.check(plain, self.check_timer)?;
            can_run_timers.map_err(invalid)?;
        }
        header.skip_keys(plain)
    }
}

/// What a check has found in a snapshot.
pub(crate) struct CheckedSnapshot {
    /// `None` if it has no stored tables.
    pub(crate) tables: Option<TablesHeader>,
    pub(super) versions: Versions,
    pub(super) survey: Survey,
    /// The stored tables that this binary has.
    pub(super) row_types: RowTypes,
    unreadable: UnreadableRows,
}

impl CheckedSnapshot {
    /// The tables with rows that this binary lacks, and the number of rows of each.
    pub(super) fn unknown_tables(&self) -> BTreeMap<&String, u64> {
        let mut rows_by_name = BTreeMap::new();
        for (table, name) in &self.survey.tables {
            let rows = self.tables.as_ref().map_or(0, |header| header.totals_of(*table).rows);
            if rows > 0 && !self.row_types.contains_key(table) {
                // Several tables may have one name, if they are within a collection.
                *rows_by_name.entry(name).or_default() += rows;
            }
        }
        rows_by_name
    }

    /// Names the tables and fields with data that this binary lacks, if there are any.
    pub(in crate::rsm) fn unknown_field_names(&self) -> Option<String> {
        let tables = self.unknown_tables().into_keys();
        let names: BTreeSet<&str> = tables.chain(&self.survey.dropped).map(String::as_str).collect();
        if names.is_empty() {
            return None;
        }
        Some(Excerpt(&Vec::from_iter(names).join(", ")).to_string())
    }

    /// A warning about those tables and fields, if there are any.
    pub(crate) fn unknown_fields(&self) -> Option<String> {
        let names = self.unknown_field_names()?;
        Some(format!("this binary lacks fields with data ({names}), so a node would drop them or refuse to start"))
    }

    /// The totals of the stored tables, by their names. Those within one collection share a name, and are added up.
    #[cfg(feature = "cli")]
    pub(crate) fn totals_by_table(&self) -> BTreeMap<String, Totals> {
        let mut by_name = BTreeMap::<String, Totals>::new();
        let Some(header) = &self.tables else { return by_name };
        for (table, name) in &self.survey.tables {
            let totals = by_name.entry(name.clone()).or_default();
            *totals = totals.plus(header.totals_of(*table));
        }
        by_name
    }

    /// Describes the rows that were decoded in vain, if there are any.
    pub(crate) fn unreadable_rows(&self) -> Option<String> {
        self.unreadable.describe(|table| match self.survey.tables.get(&table) {
            Some(name) => Excerpt(name).to_string(),
            None => self.row_types[&table].name.to_owned(),
        })
    }
}

/// What a snapshot is checked for.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Use {
    /// This node has just saved it.
    Own,
    /// A changed binary is about to start with it. Its versions, timers and rows have checks of their own.
    Start,
    /// The leader has sent it.
    Receive,
    /// An operator restores it as a backup.
    Restore,
    /// An operator looks into it. Its versions and timers do not matter.
    #[cfg_attr(not(feature = "cli"), expect(dead_code, reason = "only `debug snapshot` inspects"))]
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

pub(in crate::rsm) fn invalid(reason: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_string())
}
