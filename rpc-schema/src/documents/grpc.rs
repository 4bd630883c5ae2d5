//! The mapping of services to Protobuf, for those with the option `grpc`.
//!
//! A [`Table`] says for one service what each part of its JSON is in Protobuf. The transcoder, the `.proto` files and
//! the descriptors for reflection all follow it. `kinds.rs` chooses the types, `build.rs` collects them, `numbering.rs`
//! numbers their fields, `package.rs` joins the services of a package, and `text.rs` writes its file.
//!
//! A *file of numbers* is the JSON file that the option `numbers` of a service names. It pins the Protobuf number of
//! each field, so that the numbers survive changes of the Rust types. The macro embeds its text at compile time.

mod build;
mod forms;
mod kinds;
mod names;
mod numbering;
mod options;
mod package;
mod table;
mod text;
mod unwrap;
mod writer;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) use kinds::omits_zero;
pub use options::FileOptions;
pub use package::Package;
pub use table::{Element, Field, Form, Integer, Label, Method, ProtoGap, Table, Type};

use crate::catalogue::numbers::{NumbersFile, Protocols};
use crate::{Catalogue, SchemaError};

/// The settings of `buf` for the files.
const BUF_SETTINGS: &str = include_str!("grpc/buf.yaml");

impl Catalogue {
    /// The services with the option `grpc` as a module of Protobuf files: the path and the text of each. A package has
    /// one file, such as `shop/v1/shop.proto`.
    ///
    /// # Errors
    /// Fails if a number is invalid, if a file of numbers cannot be read, or if the services of a package conflict.
    pub fn grpc_files(&self) -> Result<Vec<(String, String)>, SchemaError> {
        let packages = Package::all(self.services())?;
        if packages.is_empty() {
            return Ok(Vec::new());
        }
        let mut files = vec![("buf.yaml".to_owned(), BUF_SETTINGS.to_owned())];
        files.extend(packages.iter().map(|package| (package.path(), package.text())));
        Ok(files)
    }

    /// The files of numbers (which pin Protobuf field numbers) that are out of date: the path of each, and the text
    /// that it should have. This writes nothing. It judges the text that was embedded at compile time, not the one on
    /// disk. The path is found through the source file of the service, from the current directory or one above it.
    ///
    /// # Errors
    /// Fails if a service has no valid table, or if a file that is out of date cannot be found.
    #[doc(hidden)]
    pub fn stale_numbers(&self) -> Result<Vec<(PathBuf, String)>, SchemaError> {
        let mut files: BTreeMap<PathBuf, NumbersFile> = BTreeMap::new();
        for service in self.services() {
            let Some((name, text)) = service.grpc.and_then(|options| options.numbers) else { continue };
            // Building the table parses the file too. It comes first, so that the error for an invalid file also names
            // the service.
            let table = Table::new(service)?;
            let embedded = NumbersFile::parse(name, text)?;
            // Only a service without the option `grpc` has no table, and those were skipped above.
            let Some(table) = table else { continue };
            let grpc_name = table.path();
            let numbers = table.numbers();
            if embedded.services.get(&grpc_name) != Some(&numbers) {
                let file = beside(service.file, name).map_err(|error| {
                    let place = service.file;
                    SchemaError::Document(format!("cannot find {name} beside {place}: {error}; go to its repository"))
                })?;
                // Services can share a file, so each replaces only its own entry.
                files.entry(file).or_insert(embedded).services.insert(grpc_name, numbers);
            }
        }
        Ok(files.into_iter().map(|(path, file)| (path, file.to_text())).collect())
    }

    /// The entries of a contract that record streams from clients and gRPC field numbers, under keys such as
    /// `seats.Seats.protocols`. A service with neither has no entry.
    pub(crate) fn recorded_protocols(&self) -> BTreeMap<String, serde_json::Value> {
        let mut recorded = BTreeMap::new();
        for service in self.services() {
            let streams = service.methods.iter().filter(|method| method.takes_stream);
            let protocols = Protocols {
                client_streams: streams.map(|method| method.name.to_owned()).collect(),
                // Servers and the schema commands report an invalid table.
                grpc: Table::new(service).ok().flatten().map(|table| (table.path(), table.numbers())),
            };
            if protocols != Protocols::default() {
                recorded.insert(Protocols::key(service.prefix, service.name), serde_json::json!(protocols));
            }
        }
        recorded
    }
}

/// The file at the path `name` from the directory of a source file. The compiler gives the path of a source relative to
/// the workspace, which may be the current directory or any above it.
fn beside(source: &str, name: &str) -> io::Result<PathBuf> {
    let current = std::env::current_dir()?;
    let source = current.ancestors().map(|ancestor| ancestor.join(source)).find(|path| path.exists());
    let directory = source.as_deref().and_then(Path::parent).ok_or(io::ErrorKind::NotFound)?;
    directory.join(name).canonicalize()
}
