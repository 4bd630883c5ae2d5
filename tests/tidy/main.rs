//! House rules that a machine can check.
#![allow(clippy::unwrap_used)]

mod imports;

use std::path::{Path, PathBuf};

use regex::{Captures, Regex};

/// The lines of a file, without its tests.
const FILE_LINES_MAX: usize = 400;

/// The characters of a line.
const LINE_COLUMNS_MAX: usize = 120;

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
fn no_file_is_too_long_to_be_read() {
    check(&format!("split what has over {FILE_LINES_MAX} lines without tests"), |path, text| {
        let code = text.split("#[cfg(test)]\nmod tests").next().unwrap();
        let is_test = path.components().any(|part| part.as_os_str() == "tests");
        !is_test && code.lines().count() > FILE_LINES_MAX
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

/// These names say too little, or the field has another word for what they meant.
#[test]
fn retired_names_stay_retired() {
    let types = "Applies|Ended|Front|Lane|Lingering|Misfit|Mistakes|Pace|Preparer|Share|Strangers|Tip|Unanswered";
    let functions = "of|over|prove|pump";
    let pattern = format!(r"\b((struct|enum|trait|type) ({types})|fn ({functions})|let (mut )?lot)\b");
    let retired = Regex::new(&pattern).unwrap();
    check(&format!("choose a name that does not match `{pattern}`"), |path, text| {
        // Released names stay as aliases.
        !path.ends_with("deprecated.rs") && retired.is_match(text)
    });
}

#[test]
fn the_paths_in_the_architecture_exist() {
    let text = std::fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let paths: Vec<_> = text
        .split('`')
        .skip(1)
        .step_by(2)
        .filter(|word| !word.contains(' ') && (word.ends_with('/') || word.ends_with(".rs")))
        .collect();
    assert!(paths.len() > 20, "{paths:?}");
    let folders = [
        "",
        "lib/src",
        "lib/src/server",
        "lib/src/transport",
        "rpc-schema/src",
        "src",
        "src/kv_raft",
        "raft/src",
        "raft/src/core",
        "raft/src/driver",
    ];
    for path in paths {
        let exists = folders.iter().any(|folder| root().join(folder).join(path).exists());
        assert!(exists, "`{path}` is in ARCHITECTURE.md and nowhere else");
    }
}
