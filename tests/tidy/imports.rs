//! Finds modules of a crate that import each other, also through re-exports.
//!
//! A module counts together with those inside it, so only siblings are compared. Paths outside of `use` are not seen.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;

/// The segments of a path. That of a module begins below the root of its crate.
type Segments = Vec<String>;

/// The paths that each module of a crate imports.
struct Imports(BTreeMap<Segments, Vec<Segments>>);

impl Imports {
    /// Reads the sources of the crate in a directory, without its tests.
    fn read(directory: &str) -> Self {
        let files = super::sources().into_iter().filter(|path| !path.ends_with("tests.rs")).filter_map(|path| {
            Some((super::shown(&path).strip_prefix(directory)?.to_owned(), std::fs::read_to_string(&path).unwrap()))
        });
        Self::new(files)
    }

    /// Reads files, given their paths below `src/` and their texts.
    fn new(files: impl IntoIterator<Item = (String, String)>) -> Self {
        let import = Regex::new(r"(?m)^(?:pub\S* )?use ([^;]+);").unwrap();
        let mut modules = BTreeMap::new();
        for (file, text) in files {
            let mut paths = Vec::new();
            for found in import.captures_iter(&text) {
                let (prefix, names) = found[1].split_once('{').unwrap_or(("", &found[1]));
                for name in names.split([',', '}']).filter_map(|name| name.split_whitespace().next()) {
                    paths.push(format!("{prefix}{name}").split("::").map(str::to_owned).collect());
                }
            }
            let module = file.trim_end_matches(".rs").split('/').filter(|name| !["lib", "mod"].contains(name));
            modules.insert(module.map(str::to_owned).collect(), paths);
        }
        Self(modules)
    }

    /// The module that defines what `path` names in `module`; `None` if it is in another crate.
    fn resolve(&self, mut module: Segments, path: &[String]) -> Option<Segments> {
        for (at, name) in path.iter().enumerate() {
            let child = [&module[..], std::slice::from_ref(name)].concat();
            match name.as_str() {
                "crate" => module.clear(),
                "super" => _ = module.pop(),
                "self" => {}
                _ if self.0.contains_key(&child) => module = child,
                _ if at == 0 => return None,
                _ => match self.0.get(&module)?.iter().find(|import| import.last() == Some(name)) {
                    Some(import) => return self.resolve(module, &[&import[..], &path[at + 1..]].concat()),
                    None => break,
                },
            }
        }
        Some(module)
    }

    /// The imports that are part of a cycle, or lead from one to another.
    fn cycles(&self) -> Vec<String> {
        let mut edges = BTreeSet::new();
        for (from, paths) in &self.0 {
            for to in paths.iter().filter_map(|path| self.resolve(from.clone(), path)) {
                let fork = from.iter().zip(&to).position(|(one, other)| one != other);
                edges.extend(fork.map(|fork| (from[..=fork].join("::"), to[..=fork].join("::"))));
            }
        }
        loop {
            let count = edges.len();
            let (importers, imported): (BTreeSet<_>, BTreeSet<_>) = edges.iter().cloned().unzip();
            edges.retain(|(from, to)| imported.contains(from) && importers.contains(to));
            if edges.len() == count {
                return edges.iter().map(|(from, to)| format!("{from} -> {to}")).collect();
            }
        }
    }
}

#[test]
fn modules_do_not_import_each_other() {
    for folder in super::CRATE_SOURCES {
        let cycles = Imports::read(folder).cycles();
        assert!(cycles.is_empty(), "these imports in {folder} form a cycle:\n{}", cycles.join("\n"));
    }
}

#[test]
fn a_cycle_through_a_re_export_is_found() {
    let files = [
        ("lib.rs", "pub use handle::Handle;"),
        ("handle.rs", "use crate::driver::{Driver, Inbox};\nuse crate::log::Log;"),
        ("driver/mod.rs", "use std::fmt;"),
        ("driver/peers.rs", "use super::Driver;\nuse crate::Handle;"),
        ("log.rs", ""),
    ];
    let imports = Imports::new(files.map(|(file, text)| (file.to_owned(), text.to_owned())));
    assert_eq!(imports.cycles(), ["driver -> handle", "handle -> driver"]);
}
