//! Which calls `log` prints.

use crate::archive::lines::CallLine;
use crate::archive::moment::{Point, SKEW_MS_MAX};
use crate::cli::application::application;
use crate::cli::archive::point::point;
use crate::cli::failure::Failure;
use crate::cli::output::{note, print_line};
use crate::rsm::inspect::entries::PAUSE_METHOD;
use crate::services::raft::Index;

#[derive(clap::Args, Clone, Default)]
#[command(about = None, long_about = None)]
pub(super) struct Filter {
    /// Print only the calls from this revision or time on, such as 09:41:54Z, '2030-05-17 11:41+02:00' or '10m ago'.
    #[arg(long, value_name = "MOMENT", value_parser = point)]
    pub(super) since: Option<Point>,
    /// Print only the calls up to this revision or time.
    #[arg(long, value_name = "MOMENT", value_parser = point)]
    pub(super) until: Option<Point>,
    /// Print only the calls of this method, by its name on the wire. May be repeated. `rsm.pause` prints who has
    /// paused and resumed.
    #[arg(long, value_name = "NAME")]
    method: Vec<String>,
    /// Print only the calls of the certificate or token with this name. May be repeated.
    #[arg(long, value_name = "NAME")]
    caller: Vec<String>,
}

impl Filter {
    /// Whether a call lies between `since` and `until`. `None` if that depends on a date that it lacks.
    fn is_in_range(&self, revision: Index, date_ms: Option<u64>) -> Option<bool> {
        let compare = |point| match point {
            Point::Revision(bound) => Some(revision.cmp(&bound)),
            Point::Date(bound_ms) => date_ms.map(|date_ms| date_ms.cmp(&bound_ms)),
        };
        let is_early = self.since.map_or(Some(false), |since| compare(since).map(|order| order.is_lt()))?;
        let is_late = self.until.map_or(Some(false), |until| compare(until).map(|order| order.is_gt()))?;
        Some(!is_early && !is_late)
    }

    /// Whether a clock that goes from one date to another is set back across an end of the range. Calls before and
    /// after others in the list are then left out.
    fn is_crossed_backwards(&self, from_ms: u64, to_ms: u64) -> bool {
        let is_crossed = |end| matches!(end, Some(Point::Date(end_ms)) if (to_ms..=from_ms).contains(&end_ms));
        to_ms.saturating_add(SKEW_MS_MAX) < from_ms && (is_crossed(self.since) || is_crossed(self.until))
    }

    fn has_names_of(&self, line: &CallLine) -> bool {
        let is_listed = |names: &[String], name: &Option<String>| {
            names.is_empty() || names.iter().any(|listed| Some(listed) == name.as_ref())
        };
        is_listed(&self.method, &line.method) && is_listed(&self.caller, &line.caller)
    }
}

/// Prints the calls that pass a filter, and says at the end what it could not show.
pub(super) struct Printer {
    pub(super) filter: Filter,
    printed: u64,
    undated: u64,
    /// The latest date of a call so far.
    latest_ms: u64,
    /// The first call whose date has gone back across an end of the range.
    set_back_at: Option<Index>,
    /// What is missing of the wanted range.
    holes: Vec<String>,
}

impl Printer {
    pub(super) fn new(filter: Filter) -> Result<Self, Failure> {
        let is_reversed = match (filter.since, filter.until) {
            (Some(Point::Revision(since)), Some(Point::Revision(until)))
            | (Some(Point::Date(since)), Some(Point::Date(until))) => since > until,
            _ => false,
        };
        if is_reversed {
            return Err(Failure::usage("--since is later than --until"));
        }
        Ok(Self { filter, printed: 0, undated: 0, latest_ms: 0, set_back_at: None, holes: Vec::new() })
    }

    pub(super) fn print(&mut self, line: &CallLine) -> Result<(), Failure> {
        if let Some(date_ms) = line.date_ms {
            if self.filter.is_crossed_backwards(self.latest_ms, date_ms) {
                self.note_clock_set_back(line.revision);
            }
            self.latest_ms = self.latest_ms.max(date_ms);
        }
        if !self.filter.has_names_of(line) {
            return Ok(());
        }
        // A pause is no call of the service, and would spoil a list for `--skip`.
        let is_aside = line.method.as_deref() == Some(PAUSE_METHOD) && self.filter.method.is_empty();
        match self.filter.is_in_range(line.revision, line.date_ms) {
            Some(true) if is_aside => note(format_args!("an operator has paused or resumed: {}", line.json())),
            None if is_aside => {}
            Some(true) => {
                self.printed += 1;
                print_line(line.json())?;
            }
            Some(false) => {}
            None => self.undated += 1,
        }
        Ok(())
    }

    /// Whether no call after this revision can pass. Dates may go back, so only a revision says that.
    pub(super) fn is_done_at(&self, revision: Index) -> bool {
        matches!(self.filter.until, Some(Point::Revision(until)) if revision >= until)
    }

    pub(super) fn note_clock_set_back(&mut self, revision: Index) {
        self.set_back_at.get_or_insert(revision);
    }

    pub(super) fn note_hole(&mut self, hole: String) {
        self.holes.push(hole);
    }

    /// Fails if calls may be missing, since a list for `--skip` must be whole.
    pub(super) fn finish(mut self) -> Result<u8, Failure> {
        if self.undated > 0 {
            self.holes.push(format!("{} calls have no date, and are left out: give revisions", self.undated));
        }
        if let Some(revision) = self.set_back_at {
            self.holes.push(format!("the clock was set back across that time, at revision {revision}: give revisions"));
        }
        // An old release may have had the method, so an unknown name is not refused.
        let services = application().services.iter();
        let methods = services.flat_map(|service| service.methods.iter().chain(service.timers));
        let is_known = |name: &str| name == PAUSE_METHOD || methods.clone().any(|method| method.name == name);
        match self.filter.method.iter().find(|name| !is_known(name)) {
            Some(name) if self.printed == 0 => {
                note(format_args!("no call matches, and this binary has no method `{name}`"));
            }
            Some(name) => note(format_args!("warning: this binary has no method `{name}`")),
            None if self.printed == 0 => note("no call matches"),
            None => {}
        }
        if self.holes.is_empty() {
            Ok(0)
        } else {
            Err(Failure::new(format!("the list is not reliable: {}", self.holes.join("; "))))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_set_back_matters_only_across_an_end() {
        let filter = Filter { since: Some(Point::Date(20_000)), until: Some(Point::Date(50_000)), ..Filter::default() };
        for (from_s, to_s, expected) in
            [(30, 10, true), (60, 40, true), (40, 30, false), (15, 10, false), (10, 60, false), (20, 19, false)]
        {
            assert_eq!(filter.is_crossed_backwards(from_s * 1_000, to_s * 1_000), expected, "{from_s} to {to_s}");
        }
    }

    #[test]
    fn both_ends_of_a_range_belong_to_it() {
        let filter = Filter { since: Some(Point::Revision(5)), until: Some(Point::Date(100)), ..Filter::default() };
        for (revision, date_ms, expected) in
            [(4, Some(50), Some(false)), (5, Some(100), Some(true)), (6, Some(101), Some(false)), (6, None, None)]
        {
            assert_eq!(filter.is_in_range(revision, date_ms), expected, "{revision} at {date_ms:?}");
        }
        assert_eq!(Filter::default().is_in_range(1, None), Some(true));
    }
}
