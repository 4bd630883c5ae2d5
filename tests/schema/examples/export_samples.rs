//! Writes the documents and the `.proto` files of the tests' services, for the tools that `.ci/foreign` runs:
//! `cargo run --features gate --example export_samples DOCUMENTS_DIRECTORY PROTO_DIRECTORY`.

#[path = "../tests/common/mod.rs"]
mod common;

use std::io;
use std::path::{Path, PathBuf};

use traitwire_schema::Catalogue;

use self::common::awkward::awkward;
use self::common::feed::feed;
use self::common::hard::hard;
use self::common::many::many;
use self::common::pythonic::pythonic;
use self::common::replicated::{commands, replicated};
use self::common::small::kv;

fn main() -> io::Result<()> {
    let folders: Vec<_> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let [documents, proto] = &folders[..] else {
        return Err(io::Error::other("name a folder for the documents, and one for the .proto files"));
    };
    write_documents(documents)?;
    write(proto, replicated().grpc_files().map_err(io::Error::other)?)
}

fn write_documents(folder: &Path) -> io::Result<()> {
    let all = [("small", kv()), ("hard", hard()), ("many", many()), ("awkward", awkward()), ("commands", commands())];
    for (name, catalogue) in all {
        let files = [
            (format!("{name}.json"), format!("{:#}", catalogue.openapi())),
            (format!("{name}-3.0.json"), format!("{:#}", catalogue.openapi_3_0())),
        ];
        write(folder, files)?;
        write_clients(folder, name, &catalogue)?;
    }
    for (name, catalogue) in [("feed", feed()), ("replicated", replicated()), ("pythonic", pythonic())] {
        write_clients(folder, name, &catalogue)?;
    }
    Ok(())
}

fn write_clients(folder: &Path, name: &str, catalogue: &Catalogue) -> io::Result<()> {
    write(folder, [(format!("{name}.ts"), catalogue.typescript()), (format!("{name}.py"), catalogue.python())])
}

fn write(folder: &Path, files: impl IntoIterator<Item = (String, String)>) -> io::Result<()> {
    for (name, text) in files {
        let path = folder.join(name);
        std::fs::create_dir_all(path.parent().unwrap_or(folder))?;
        std::fs::write(path, text)?;
    }
    Ok(())
}
