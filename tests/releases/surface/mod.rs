//! Today's program still has the commands, flags, variables, routes, metrics and replies of every release.

mod commands;
mod probes;
mod proto;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use serde_json::Value;
use tokio::process::Command;

use crate::common::wait::promised;
use crate::{output, program, releases, unpack};

/// With `TRAITWIRE_FREEZE`, this test writes the surface of the program to that file first.
#[tokio::test]
async fn nothing_of_a_release_is_gone() {
    if let Some(path) = std::env::var_os("TRAITWIRE_FREEZE") {
        std::fs::write(&path, take(&Surface::default()).await.to_string()).unwrap();
        let frozen = Surface::read(path.as_ref());
        let unstable = frozen.without(&take(&frozen).await);
        assert!(unstable.is_empty(), "these lines differ from run to run:\n{unstable}");
        return;
    }
    let mut wanted = Surface::default();
    for release in releases() {
        wanted.extend(Surface::read(&release.join("surface.txt")).lines());
    }
    let today = take(&wanted).await;
    let mut report = String::new();
    for release in releases() {
        let mut gone = Surface::read(&release.join("surface.txt")).without(&today);
        for change in breaking_changes(program(), &release, "contract").await {
            gone.add("contract", change);
        }
        let broken = release.join("broken.txt");
        let known = if broken.exists() { Surface::read(&broken) } else { Surface::default() };
        let name = release.file_name().unwrap().display();
        let lost = gone.without(&known);
        let mended = known.without(&gone);
        if !lost.is_empty() {
            report += &format!("\nrelease {name} has this, and today's program does not:\n{lost}");
        }
        if !mended.is_empty() {
            report += &format!("\nremove this from {name}/broken.txt, since it is not broken:\n{mended}");
        }
    }
    promised!(report.is_empty(), "{report}");
}

/// What `schema check` finds against the lock of a release. Routes cover rule R02, about new and removed methods.
pub(crate) async fn breaking_changes(mut program: Command, release: &Path, lock: &str) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    unpack(release, lock, folder.path()).await;
    let check = ["schema", "check", "--format=json", "--lock=rpc.lock.json"];
    let output = output(program.args(check).current_dir(folder.path())).await;
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let findings = report["findings"].as_array().unwrap_or_else(|| panic!("the lock is not readable: {output:?}"));
    let errors = findings.iter().filter(|finding| finding["severity"] == "error" && finding["rule"] != "R02");
    errors.map(|error| ["rule", "path"].map(|field| error[field].as_str().unwrap()).join(" ")).collect()
}

/// What the program shows of itself, and what it accepts of `wanted` without showing it.
async fn take(wanted: &Surface) -> Surface {
    let (mut surface, probed) = tokio::join!(commands::take(wanted), probes::take(wanted));
    surface.extend(probed.lines());
    surface
}

/// Facts about a program, under headings. As text, a fact is an indented line, and a comment begins with `#`.
#[derive(Default)]
struct Surface(BTreeMap<String, BTreeSet<String>>);

impl Surface {
    fn read(path: &Path) -> Self {
        let text = std::fs::read_to_string(path).unwrap();
        let mut surface = Self::default();
        let mut heading = "";
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            match line.strip_prefix("  ") {
                Some(fact) => surface.add(heading, fact),
                None => heading = line,
            }
        }
        assert!(!surface.is_empty(), "{} is empty", path.display());
        surface
    }

    fn add(&mut self, heading: &str, fact: impl Into<String>) {
        self.0.entry(heading.to_owned()).or_default().insert(fact.into());
    }

    fn extend<'a>(&mut self, lines: impl Iterator<Item = (&'a str, &'a str)>) {
        lines.for_each(|(heading, fact)| self.add(heading, fact));
    }

    /// Each fact with its heading.
    fn lines(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().flat_map(|(heading, facts)| facts.iter().map(move |fact| (heading.as_str(), fact.as_str())))
    }

    fn facts(&self, heading: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.0.get(heading).into_iter().flatten().map(String::as_str)
    }

    fn without(&self, other: &Self) -> Self {
        let mut rest = Self::default();
        rest.extend(self.lines().filter(|(heading, fact)| other.0.get(*heading).is_none_or(|it| !it.contains(*fact))));
        rest
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Surface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (heading, facts) in &self.0 {
            writeln!(f, "{heading}")?;
            facts.iter().try_for_each(|fact| writeln!(f, "  {fact}"))?;
        }
        Ok(())
    }
}
