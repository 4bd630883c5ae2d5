//! The text of a failure.

use std::io::Write;
use std::time::Duration;

use super::run::{Action, Run, Step};
use super::target::{Observation, Outcome};
use crate::log::{Excerpt, is_plain};

/// Prints a line that the test harness does not capture, so that it also shows if the test passes or hangs.
pub(super) fn print(line: &str) {
    // There is no other place to report a closed standard error.
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// The rule that a run has broken, its steps, and what to do. `before_upgrade` has the steps of an earlier release.
pub(super) fn describe(before_upgrade: Option<&Run>, run: &Run) -> String {
    let violation = run.violation.as_ref().expect("only failures are reported");
    let mut lines = Vec::new();
    if let Some(earlier) = before_upgrade {
        lines.extend(earlier.steps.iter().flat_map(step_lines));
        lines.push("# the upgrade to this release".to_owned());
    }
    lines.extend(run.steps.iter().flat_map(step_lines));
    if lines.is_empty() {
        lines.push("# the initial state, before any call".to_owned());
    }
    let rule = violation.rule;
    let detail = escape(violation.detail.trim_end_matches('.'), is_plain);
    format!("{}\n\n    {}\n\n{detail}.\n{}", rule.sentence(), lines.join("\n    "), rule.remedy())
}

/// How two runs of one step differ. `path` is the first field that does.
pub(super) fn divergence(one: &Observation, other: &Observation, path: &str) -> String {
    let text = format!("A second run of these calls differs in `{path}`");
    match outcome_text(&other.outcome) {
        Some(second) if Some(&second) != outcome_text(&one.outcome).as_ref() => format!("{text}: the last {second}"),
        _ => text,
    }
}

/// A call as the command `call` takes it from a shell, or a comment for a wait.
pub(super) fn action_line(action: &Action) -> String {
    match action {
        Action::Wait(time) => format!("# {} later", time_text(*time)),
        Action::Call(request) => {
            // JSON's own escapes keep the value, and cannot end the shell's quotes or control a terminal.
            let json = escape(&request.arguments.to_string(), |letter| is_plain(letter) && letter != '\'');
            format!("call {} '{json}'", request.method.name)
        }
    }
}

fn step_lines(Step { action, seen, .. }: &Step) -> Vec<String> {
    let line = action_line(action);
    let mut remarks = Vec::new();
    if let Action::Call(request) = action {
        if request.sends_stream {
            remarks.push("as the items of a stream".to_owned());
        }
        remarks.extend(request.caller.as_ref().map(|caller| format!("by {}", Excerpt(caller))));
    }
    remarks.extend(outcome_text(&seen.outcome));
    let mut lines = vec![if remarks.is_empty() { line.clone() } else { format!("{line}  # {}", remarks.join(", ")) }];
    if seen.is_in_second_copy {
        lines.push(format!("{line}  # the second copy"));
    }
    lines.extend(seen.timers.iter().map(|timer| format!("# a timer runs {}", Excerpt(timer))));
    lines
}

fn outcome_text(outcome: &Outcome) -> Option<String> {
    match outcome {
        Outcome::None => None,
        Outcome::Replied(json) => Some(format!("returns {}", Excerpt(json))),
        Outcome::Streaming => Some("returns a stream".to_owned()),
        Outcome::Refused(error) | Outcome::Failed(error) => {
            let text = error.typed_json().unwrap_or_else(|| error.to_string());
            Some(format!("fails with {}", Excerpt(&text)))
        }
    }
}

/// A time in the largest unit that divides it.
fn time_text(time: Duration) -> String {
    let ms = time.as_millis();
    for (unit_ms, unit) in [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")] {
        if ms >= unit_ms && ms.is_multiple_of(unit_ms) {
            return format!("{} {unit}", ms / unit_ms);
        }
    }
    format!("{ms} ms")
}

fn escape(text: &str, is_kept: fn(char) -> bool) -> String {
    let mut escaped = String::new();
    for letter in text.chars() {
        if is_kept(letter) {
            escaped.push(letter);
        } else {
            escaped += &format!("\\u{:04x}", u32::from(letter));
        }
    }
    escaped
}
