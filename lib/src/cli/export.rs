//! `schema export`: writes the API descriptions of this binary's services to files.

use std::path::{Path, PathBuf};

use traitwire_schema::Catalogue;

use super::failure::Failure;
use super::output::print_text;

/// Stands for standard output in place of a file.
const STANDARD_OUTPUT: &str = "-";

/// The options that write a single document.
const FILES: [&str; 10] =
    ["grpc", "html", "markdown", "openapi", "openapi_3_0", "openapi_3_1", "openrpc", "python", "tools", "typescript"];

/// Write the API descriptions of this binary's services to files.
///
/// With DIR, all API descriptions are written to that directory. An option writes a single one to FILE, or to standard
/// output if FILE is missing or `-`.
///
/// Exit codes: 0 done; 1 a file cannot be written; 2 wrong usage.
#[derive(Debug, clap::Args)]
pub(super) struct Export {
    /// The directory for all API descriptions. It is created if it does not exist.
    #[arg(id = "folder", value_name = "DIR", required_unless_present_any = FILES)]
    directory: Option<PathBuf>,
    /// Write the `.proto` files for gRPC clients, one for each package that the option `grpc` names.
    #[arg(long, value_name = "DIR")]
    grpc: Option<PathBuf>,
    /// Write the HTML page, a single file that works without a server.
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = STANDARD_OUTPUT)]
    html: Option<PathBuf>,
    /// Write the Markdown file.
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = STANDARD_OUTPUT)]
    markdown: Option<PathBuf>,
    /// Write the OpenAPI document, in version 3.2 if a method returns a stream and in version 3.1 otherwise.
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = STANDARD_OUTPUT)]
    openapi: Option<PathBuf>,
    /// Write the OpenAPI 3.1 document, for tools that do not read 3.2.
    #[arg(long = "openapi-3.1", value_name = "FILE", num_args = 0..=1, default_missing_value = STANDARD_OUTPUT)]
    openapi_3_1: Option<PathBuf>,
    /// Write the OpenAPI 3.0 document, for tools that do not read 3.1.
    #[arg(long = "openapi-3.0", value_name = "FILE", num_args = 0..=1, default_missing_value = STANDARD_OUTPUT)]
    openapi_3_0: Option<PathBuf>,
    /// Write the OpenRPC document.
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = STANDARD_OUTPUT)]
    openrpc: Option<PathBuf>,
    /// Write the Python types and client.
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = STANDARD_OUTPUT)]
    python: Option<PathBuf>,
    /// Write the list of MCP tools.
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = STANDARD_OUTPUT)]
    tools: Option<PathBuf>,
    /// Write the TypeScript types and client.
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = STANDARD_OUTPUT)]
    typescript: Option<PathBuf>,
    /// Write the descriptions for callers, which a server has below /_schema/public.
    ///
    /// They lack the services for operators and nodes, and have the form that strict validators and generators accept.
    #[arg(long)]
    public: bool,
}

impl Export {
    /// Writes each API description wherever the options ask for it, and prints the names of the files in `DIR`.
    pub(super) fn run(&self, catalogue: &Catalogue) -> Result<(), Failure> {
        // The files that have an option of their own, each with the value of that option.
        let single = [
            ("docs.html", &self.html),
            ("schema.md", &self.markdown),
            ("openapi.json", &self.openapi),
            ("openapi-3.0.json", &self.openapi_3_0),
            ("openapi-3.1.json", &self.openapi_3_1),
            ("openrpc.json", &self.openrpc),
            ("tools.json", &self.tools),
            ("client.py", &self.python),
            ("client.ts", &self.typescript),
        ];
        let catalogue = if self.public { catalogue.public() } else { catalogue.clone() };
        // An option that asks for a description without content is an error, before any file is written.
        let grpc_files = catalogue.grpc_files().map_err(Failure::usage)?;
        if self.grpc.is_some() && grpc_files.is_empty() {
            return Err(Failure::usage("no service has the option `grpc`: add `grpc = \"shop.v1\"` to its attribute"));
        }
        if self.tools.is_some() && catalogue.tool_list().is_none() {
            return Err(Failure::usage("no method is a tool: add `#[rpc(tool)]` to one"));
        }
        let mut names = String::new();
        for (path, text) in catalogue.files() {
            if let Some(directory) = &self.directory {
                write_file(&directory.join(&path), &text)?;
                names += &format!("{path}\n");
            }
            if let Some(directory) = &self.grpc
                && let Some(path) = path.strip_prefix("grpc/")
            {
                write_file(&directory.join(path), &text)?;
            }
            let wanted = single.iter().find(|(name, _)| *name == path).and_then(|(_, file)| file.as_deref());
            match wanted {
                Some(file) if file == Path::new(STANDARD_OUTPUT) => print_text(&text)?,
                Some(file) => write_file(file, &text)?,
                None => {}
            }
        }
        // The names of the files must not mix with a document on standard output.
        let is_printed = |(_, file): &(&str, &Option<PathBuf>)| file.as_deref() == Some(Path::new(STANDARD_OUTPUT));
        if single.iter().any(is_printed) { Ok(()) } else { print_text(&names) }
    }
}

/// Writes a file, and creates its directory if necessary.
fn write_file(path: &Path, text: &str) -> Result<(), Failure> {
    let cannot = |error| Failure::new(format!("cannot write {}: {error}", path.display()));
    if let Some(directory) = path.parent()
        && !directory.as_os_str().is_empty()
    {
        std::fs::create_dir_all(directory).map_err(cannot)?;
    }
    std::fs::write(path, text).map_err(cannot)
}
