//! House rules that a machine can check.
#![allow(clippy::unwrap_used)]

mod assistants;
mod imports;
mod manifests;

use std::path::{Path, PathBuf};

use regex::{Captures, Regex};

/// The lines of code in a file. Comments, blank lines and tests do not count, so that nobody cuts a reason to fit.
const FILE_LINES_MAX: usize = 400;

/// The characters of a line.
const LINE_COLUMNS_MAX: usize = 120;

/// Where the sources of the published libraries are.
const CRATE_SOURCES: [&str; 6] =
    ["rpc-schema/src/", "lib/src/", "raft-client/src/", "raft-core/src/", "raft/src/", "src/"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Every Rust file of the workspace except fixtures, cases of wrong code and golden files.
fn sources() -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![root().to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_str().unwrap();
            let skipped = ["target", "fixtures", "ui", "expand", "schemas"].contains(&name) && path.is_dir();
            if path.is_dir() && !name.starts_with('.') && (!skipped || path.ends_with("codegen/expand")) {
                folders.push(path);
            } else if path.extension().is_some_and(|it| it == "rs") {
                found.push(path);
            }
        }
    }
    assert!(found.len() > 50, "the search has missed the sources: {found:?}");
    found.sort();
    found
}

fn shown(path: &Path) -> String {
    path.strip_prefix(root()).unwrap().display().to_string()
}

fn check(rule: &str, breaks: impl Fn(&Path, &str) -> bool) {
    let broken: Vec<_> = sources()
        .into_iter()
        .filter(|path| breaks(path, &std::fs::read_to_string(path).unwrap()))
        .map(|path| shown(&path))
        .collect();
    assert!(broken.is_empty(), "{rule}: {broken:?}");
}

#[test]
fn every_file_begins_by_saying_what_lives_in_it() {
    check("the first line must be `//!`", |_, text| !text.starts_with("//!"));
}

#[test]
fn only_the_choice_and_the_tuning_of_the_allocator_may_be_unsafe() {
    let lifts_the_lint = |text: &str| ["allow", "expect"].iter().any(|it| text.contains(&format!("{it}(unsafe_code")));
    let is_exempt = |path: &Path| ["src/allocator.rs", "raft/src/cli/serve/allocator.rs"].contains(&&*shown(path));
    check("`unsafe` code is denied", |path, text| lifts_the_lint(text) && !is_exempt(path));
}

#[test]
fn seeded_bugs_stay_out_of_the_logic() {
    check("move the branch on a seeded bug to a rule in `rules.rs`", |path, text| {
        let is_product = CRATE_SOURCES.iter().any(|sources| shown(path).starts_with(sources));
        let has_rules = path.ends_with("rules.rs") || path.parent().unwrap().ends_with("rules");
        is_product && !has_rules && text.contains(".is_seeded()")
    });
}

#[test]
fn no_debug_assertion_stands_where_the_tests_turn_them_off() {
    // The profile `dev` in `Cargo.toml` names these crates.
    let crates = ["lib/", "raft/", "raft-client/", "raft-core/", "rpc-schema/", "tests/sim/", "tests/testkit/"];
    let debug_assertion = Regex::new(r"\bdebug_assert(_eq|_ne)?!").unwrap();
    check("no test would run a `debug_assert!` here: use `assert!`", |path, text| {
        crates.iter().any(|directory| shown(path).starts_with(directory)) && debug_assertion.is_match(text)
    });
}

#[test]
fn no_file_is_too_long_to_be_read() {
    check(&format!("split what has over {FILE_LINES_MAX} lines of code"), |path, text| {
        let is_test = path.components().any(|part| part.as_os_str() == "tests");
        !is_test && code_lines(text) > FILE_LINES_MAX
    });
}

fn code_lines(source: &str) -> usize {
    let without_tests = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    without_tests.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("//")).count()
}

#[test]
fn only_code_counts_toward_the_length_of_a_file() {
    let source = "//! A.\n\n/// B.\nfn b() {\n    // C.\n    c(); // D.\n}\n\n#[cfg(test)]\nmod tests {\n}\n";
    assert_eq!(code_lines(source), 3);
    assert_eq!(code_lines("#[cfg(test)]\nmod tests;\n\nfn a() {}\n"), 3);
}

#[test]
fn a_module_has_its_own_name_as_its_file() {
    check("move `name/mod.rs` to `name.rs`", |path, _| {
        let is_product = CRATE_SOURCES.iter().any(|sources| shown(path).starts_with(sources));
        is_product && path.ends_with("mod.rs")
    });
}

/// The formatter leaves comments and long strings as they are.
#[test]
fn lines_fit_the_screen() {
    // Expected output is exempt, since its lines are as long as those of the real output.
    let output = Regex::new(r##"(?s)\br#".*?"#|\bexpect!\[\s*"(?:[^"\\]|\\.)*""##).unwrap();
    let mut wide = Vec::new();
    for path in sources() {
        let source = std::fs::read_to_string(&path).unwrap();
        let text = output.replace_all(&source, |found: &Captures<'_>| "\n".repeat(found[0].matches('\n').count()));
        let lines = (1..).zip(text.lines()).filter(|(_, line)| line.chars().count() > LINE_COLUMNS_MAX);
        wide.extend(lines.map(|(number, _)| format!("{}:{number}", shown(&path))));
    }
    assert!(wide.is_empty(), "lines with over {LINE_COLUMNS_MAX} columns:\n{}", wide.join("\n"));
}

/// Checks that each file and directory that a page names exists, below one of these directories.
fn check_paths(page: &str, directories: &[&str]) {
    let text = std::fs::read_to_string(root().join(page)).unwrap();
    let code_span = Regex::new(r"`([a-z_./-]+(?:/|\.rs))`").unwrap();
    let paths: Vec<&str> = code_span.captures_iter(&text).map(|found| found.get(1).unwrap().as_str()).collect();
    assert!(!paths.is_empty(), "the search has missed the paths in {page}");
    for path in paths {
        let exists = directories.iter().any(|directory| root().join(directory).join(path).exists());
        assert!(exists, "`{path}` is in {page} and nowhere else");
    }
}

#[test]
fn the_paths_in_the_architecture_exist() {
    check_paths("ARCHITECTURE.md", &[&[""], &CRATE_SOURCES[..]].concat());
    for page in ["state-machine", "snapshots", "space", "tables"] {
        let directories =
            ["", "raft/src", "raft/src/rsm", "raft/src/rsm/space", "raft/src/rows", "raft/src/rows/engine"];
        check_paths(&format!("docs/internals/{page}.md"), &directories);
    }
}
