//! The typed mapping of services to Protobuf, for those with the option `grpc`.
//!
//! A [`Table`] says for one service what each part of its JSON is in Protobuf. The transcoder, the `.proto` files and
//! the descriptors for reflection all follow it. `kinds.rs` chooses the types, `build.rs` collects them, `numbering.rs`
//! numbers their fields, `package.rs` joins the services of a package, and `text.rs` writes its file.

mod build;
mod kinds;
mod numbering;
mod package;
mod table;
mod text;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

pub use package::Package;
pub use table::{Element, Field, Form, Integer, Label, Method, Table, Type};

use super::proto::BUF_SETTINGS;
pub use super::proto::options::FileOptions;
use crate::catalogue::numbers::{NumbersFile, Protocols};
use crate::{Catalogue, SchemaError};

impl Catalogue {
    /// The services with the option `grpc` as a module of Protobuf files: the path and the text of each. A package has
    /// one file, such as `shop/v1/shop.proto`.
    ///
    /// # Errors
    /// Fails if a number is invalid, if a file of numbers cannot be read, or if the services of a package conflict.
    pub fn grpc_files(&self) -> Result<Vec<(String, String)>, SchemaError> {
        let packages = Package::all(self.services())?;
        let settings = packages.first().map(|_| ("buf.yaml".to_owned(), BUF_SETTINGS.to_owned()));
        Ok(settings.into_iter().chain(packages.iter().map(|package| (package.path(), package.text()))).collect())
    }

    /// The files of numbers that differ from what the services need, each with its new text. A file is looked for from
    /// the current folder and from those above it.
    ///
    /// # Errors
    /// Like [`Catalogue::grpc_files`], and if a file is not there.
    #[doc(hidden)]
    pub fn stale_numbers(&self) -> Result<Vec<(PathBuf, String)>, SchemaError> {
        let mut files: BTreeMap<PathBuf, NumbersFile> = BTreeMap::new();
        for service in self.services() {
            let Some((name, text)) = service.extensions().grpc().and_then(|options| options.numbers) else { continue };
            let (Some(table), compiled) = (Table::new(service)?, NumbersFile::parse(name, text)?) else { continue };
            let (path, numbers) = (table.path(), table.numbers());
            if compiled.services.get(&path) != Some(&numbers) {
                let file = beside(service.file, name).map_err(|error| {
                    let place = service.file;
                    SchemaError::Document(format!("cannot find {name} beside {place}: {error}; go to its repository"))
                })?;
                files.entry(file).or_insert(compiled).services.insert(path, numbers);
            }
        }
        Ok(files.into_iter().map(|(path, file)| (path, file.to_text())).collect())
    }

    /// What a contract records about the protocols of the services, by its keys.
    pub(crate) fn recorded_protocols(&self) -> BTreeMap<String, serde_json::Value> {
        let recorded = self.services().iter().filter_map(|service| {
            let streams = service.methods.iter().filter(|method| self.takes_stream(method));
            let protocols = Protocols {
                client_streams: streams.map(|method| method.name.to_owned()).collect(),
                // Servers and the schema commands report an invalid table.
                grpc: Table::new(service).ok().flatten().map(|table| (table.path(), table.numbers())),
            };
            let key = Protocols::key(service.prefix, service.name);
            (protocols != Protocols::default()).then(|| (key, serde_json::json!(protocols)))
        });
        recorded.collect()
    }
}

/// The file at the path `name` from the folder of a source file. The compiler names sources from the workspace.
fn beside(source: &str, name: &str) -> io::Result<PathBuf> {
    let current = std::env::current_dir()?;
    let source = current.ancestors().map(|folder| folder.join(source)).find(|path| path.exists());
    source.as_deref().and_then(Path::parent).ok_or(io::ErrorKind::NotFound)?.join(name).canonicalize()
}
