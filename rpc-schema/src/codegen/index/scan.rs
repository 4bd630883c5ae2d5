//! Walks the modules like the compiler.

use std::path::{Path, PathBuf};

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::{Attribute, Item, ItemMod, ItemTrait, Meta, Visibility};

use super::{IndexedService, ServiceIndex};
use crate::SchemaError;
use crate::codegen::attributes::{conditional, text_value};
use crate::codegen::cfg::cfgs;
use crate::codegen::names::is_named;

/// Scans `root` as the module `module`. Returns the services that can be read, and all errors.
pub(super) fn scan(root: &Path, module: &str) -> (ServiceIndex, Vec<SchemaError>) {
    let mut scan = Scan {
        index: ServiceIndex { services: Vec::new(), files: Vec::new(), others: Vec::new() },
        errors: Vec::new(),
        open: Vec::new(),
    };
    // The modules of `mod.rs`, `lib.rs` and `main.rs` are beside the file. Those of `name.rs` are in `name/`.
    let is_mod_rs =
        root.file_name().is_some_and(|name| ["mod.rs", "lib.rs", "main.rs"].iter().any(|mod_rs| name == *mod_rs));
    let directory = if is_mod_rs { parent(root) } else { root.with_extension("") };
    scan.file(root, &Module { path: module.to_owned(), cfgs: Vec::new(), path_base: parent(root), directory });
    (scan.index, scan.errors)
}

struct Scan {
    index: ServiceIndex,
    errors: Vec<SchemaError>,
    /// The files that are being read, outermost first, to detect cycles.
    open: Vec<PathBuf>,
}

/// A module on the way from the root.
#[derive(Clone)]
struct Module {
    /// The path in the crate.
    path: String,
    /// The conditions of the module and of those around it.
    cfgs: Vec<Attribute>,
    /// The directory to which `#[path]`s in it are relative.
    path_base: PathBuf,
    /// The directory with the files of its modules.
    directory: PathBuf,
}

impl Scan {
    /// Reads and scans the source file of `module`. A cycle, or a file that cannot be read or parsed, is added to
    /// `errors`.
    fn file(&mut self, file: &Path, module: &Module) {
        if self.open.iter().any(|open| open == file) {
            return self.error(file, 1, "the file is a module of itself".to_owned());
        }
        if !self.index.files.iter().any(|known| known == file) {
            self.index.files.push(file.to_owned());
        }
        let source = match std::fs::read_to_string(file) {
            Ok(source) => source,
            // Line 0 stands for the file as a whole.
            Err(error) => return self.error(file, 0, format!("cannot be read: {error}")),
        };
        match syn::parse_file(&source) {
            Ok(parsed) => {
                let mut module = module.clone();
                // A `#![cfg(..)]` at the top of the file applies to all its items.
                module.cfgs.extend(cfgs(&parsed.attrs));
                self.open.push(file.to_owned());
                self.items(file, &parsed.items, &module);
                self.open.pop();
            }
            Err(error) => self.error(file, error.span().start().line, error.to_string()),
        }
    }

    fn items(&mut self, file: &Path, items: &[Item], module: &Module) {
        for item in items {
            match item {
                Item::Mod(item) => self.module(file, item, module),
                Item::Trait(item) => self.service(file, item, module),
                _ => {}
            }
        }
    }

    /// Scans an inline module, or finds the file of `mod name;` by the compiler's rules and scans that.
    ///
    /// A module has two directories for finding its own modules. For the file `a/b.rs`, a plain `mod c;` is looked up
    /// in `a/b/` (`directory`), but a `#[path]` is relative to `a/` (`path_base`). In an inline module they are equal.
    fn module(&mut self, file: &Path, item: &ItemMod, parent_module: &Module) {
        let line = item.ident.span().start().line;
        if let Some(place) = item.attrs.iter().find_map(|attribute| conditional(attribute, "path")) {
            let message = "`#[path]` cannot be inside `cfg_attr`: write two modules, each with its own `#[cfg]`";
            return self.error(file, place.start().line, message.to_owned());
        }
        let name = item.ident.unraw().to_string();
        let path = path_attribute(&item.attrs).map(|path| parent_module.path_base.join(path));
        let mut module = parent_module.clone();
        module.path = format!("{}::{}", module.path, item.ident);
        let own_cfgs = cfgs(&item.attrs);
        let is_conditional = !own_cfgs.is_empty();
        module.cfgs.extend(own_cfgs);
        if let Some((_, items)) = &item.content {
            module.directory = path.unwrap_or_else(|| parent_module.directory.join(&name));
            module.path_base = module.directory.clone();
            return self.items(file, items, &module);
        }
        let found = match path {
            Some(path) => {
                // A file that `#[path]` names has its modules beside it, as a `mod.rs` does.
                module.directory = parent(&path);
                Some(path).filter(|path| path.is_file())
            }
            None => {
                module.directory = parent_module.directory.join(&name);
                let flat = module.directory.with_file_name(format!("{name}.rs"));
                [flat, module.directory.join("mod.rs")].into_iter().find(|candidate| candidate.is_file())
            }
        };
        match found {
            Some(found) => {
                module.path_base = parent(&found);
                self.file(&found, &module);
            }
            // If the condition holds, the compiler reports the missing file.
            None if is_conditional => {}
            None => self.error(file, line, format!("the file of `mod {name}` is missing")),
        }
    }

    /// Adds a trait to the index if it has `#[service]`. One with errors is left out, since the macro reports them.
    fn service(&mut self, file: &Path, item: &ItemTrait, module: &Module) {
        let line = item.ident.span().start().line;
        if let Some(place) = item.attrs.iter().find_map(|attribute| conditional(attribute, "service")) {
            let message = "`#[service]` cannot be inside `cfg_attr`: put a `#[cfg]` on the trait";
            return self.error(file, place.start().line, message.to_owned());
        }
        let Some(annotation) = item.attrs.iter().find(|attribute| is_named(attribute.path(), "service")) else {
            return;
        };
        if matches!(item.vis, Visibility::Inherited) {
            let message = format!("`{}` is private, so the index cannot refer to it: make it `pub(crate)`", item.ident);
            return self.error(file, line, message);
        }
        let attribute = match &annotation.meta {
            Meta::List(list) => list.tokens.clone(),
            Meta::Path(_) | Meta::NameValue(_) => TokenStream::new(),
        };
        let mut cfgs_of_all = module.cfgs.clone();
        cfgs_of_all.extend(cfgs(&item.attrs));
        let mut item = item.clone();
        // The parser takes the options apart from the trait, and refuses a trait with a `#[cfg]`.
        item.attrs.retain(|attribute| !is_named(attribute.path(), "service") && !attribute.path().is_ident("cfg"));
        if let Ok(service) = crate::codegen::parse(attribute, item.to_token_stream()) {
            self.index.services.push(IndexedService {
                service,
                module: module.path.clone(),
                cfgs: cfgs_of_all,
                file: file.to_owned(),
                line,
            });
        }
    }

    fn error(&mut self, file: &Path, line: usize, message: String) {
        self.errors.push(SchemaError::Source { file: file.to_owned(), line, message });
    }
}

/// The value of `#[path = ".."]`.
fn path_attribute(attributes: &[Attribute]) -> Option<String> {
    attributes.iter().find_map(|attribute| text_value(attribute, "path"))
}

fn parent(file: &Path) -> PathBuf {
    file.parent().map(Path::to_owned).unwrap_or_default()
}
