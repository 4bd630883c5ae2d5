//! The schema commands. `list` and `show`, which document the services of the application, are here.

use traitwire_schema::doc_comment::summary;
use traitwire_schema::{Catalogue, Compat, ServiceDescriptor, nearest, nearest_method};

use super::application::{Application, command_line_of};
use super::arguments::{HidingPassword, server_url};
use super::failure::Failure;
use super::output::{print_line, print_text};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// List all methods.
    ///
    /// Shows for each method whether it may be repeated, and for each service where it is declared.
    ///
    /// Exit codes: 0 done; 1 standard output cannot be written; 2 wrong usage. With --json, a failure is
    /// `{"error":{"code","message"}}` on standard output.
    List {
        /// Print the index document as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Describe a service, a method or a type.
    ///
    /// For a service, shows its documentation, its methods, and its state if it has the option `state`. For a method or
    /// a type, shows its documentation, fields and examples, and for a method also a curl command that calls it.
    ///
    /// Exit codes: 0 done; 1 standard output cannot be written; 2 wrong usage, or nothing has this name.
    Show {
        /// The name of a service's trait, such as `Kv`; of a method on the wire, such as `put`; or of a type, such as
        /// `GetReply`.
        name: String,
        /// The URL of the server in the curl command.
        #[arg(long, default_value = "http://127.0.0.1:7101", value_parser = HidingPassword(server_url))]
        url: String,
    },
    Export(super::export::Export),
    #[command(flatten)]
    Compat(super::compat::Compat),
}

impl Command {
    /// Runs the command and returns its exit code.
    pub(super) fn run(&self, application: &Application<'_>) -> Result<u8, Failure> {
        match self {
            Self::List { json: true } => print_line(format_args!("{:#}", application.catalogue.index()))?,
            Self::List { json: false } => print_text(list(&application.catalogue))?,
            Self::Show { name, url } => print_text(show(&application.catalogue, name, url)?)?,
            Self::Compat(command) => return command.run(application),
            Self::Export(command) => command.run(&application.catalogue)?,
        }
        Ok(0)
    }

    /// Whether the command prints JSON, also if it fails.
    pub(super) fn prints_json(&self) -> bool {
        match self {
            Self::List { json } => *json,
            Self::Show { .. } | Self::Export(_) => false,
            Self::Compat(command) => command.prints_json(),
        }
    }
}

/// The description of the method with this name, or else of all services and types that have it. `url` is the server
/// in a method's curl command. If nothing has the name, the failure suggests another one.
fn show(catalogue: &Catalogue, name: &str, url: &str) -> Result<String, Failure> {
    if let Some(method) = catalogue.show(name, url.trim_end_matches('/')) {
        return Ok(method);
    }
    // The versions of a trait have the same name, and a type may have it too. Showing all of them hides none.
    let services = catalogue.services().iter().copied();
    let show_service = |service| show_service(catalogue, service);
    let mut parts: Vec<String> = services.clone().filter(|service| service.name == name).map(show_service).collect();
    parts.extend(catalogue.show_type(name));
    if parts.is_empty() {
        // A service is also found by its name in another case, or by the prefix of its methods.
        parts.extend(services.filter(|service| is_other_name_of(service, name)).map(show_service));
    }
    if parts.is_empty() {
        let hint = match similar_name(catalogue, name) {
            Some(similar) => format!("did you mean `{similar}`?"),
            None => format!("`{}` shows all services and methods", command_line_of("list")),
        };
        return Err(Failure::usage(format!("there is no service, method or type `{name}`; {hint}")));
    }
    Ok(parts.join("\n"))
}

/// Whether `name` is the service's name in another case, such as `RSM`, or its prefix, such as `member` or `member.`.
fn is_other_name_of(service: &ServiceDescriptor, name: &str) -> bool {
    let prefix = name.strip_suffix('.').unwrap_or(name);
    let is_prefix = !prefix.is_empty() && service.prefix.eq_ignore_ascii_case(prefix);
    is_prefix || service.name.eq_ignore_ascii_case(name)
}

/// The name that was probably meant: the same in another case, a misspelled one, or a method without its prefix.
fn similar_name<'a>(catalogue: &'a Catalogue, name: &str) -> Option<&'a str> {
    let methods: Vec<&str> = catalogue.methods().map(|(_, method)| method.name).collect();
    let mut names = methods.clone();
    names.extend(catalogue.services().iter().map(|service| service.name));
    // These are the names of types.
    names.extend(catalogue.document_names());
    let in_other_case = names.iter().copied().find(|known| known.eq_ignore_ascii_case(name));
    in_other_case.or_else(|| nearest(name, names)).or_else(|| nearest_method(name, methods.iter().copied()))
}

/// The heading, documentation, state and methods of a service, followed by two command lines that show more.
fn show_service(catalogue: &Catalogue, service: &ServiceDescriptor) -> String {
    let mut text = heading(service);
    if !service.docs.is_empty() {
        text += &format!("\n{}\n", service.description());
    }
    if let Some(state) = catalogue.show_state(service) {
        text += &format!("\n{state}");
    }
    if let Some(first) = service.methods.first() {
        text += &format!("\nMethods:\n{}\n", method_lines(service));
        text += &format!("To see a method with its messages: {} {}\n", command_line_of("show"), first.name);
        text += &format!("To write the JSON Schema of each message: {} DIR\n", command_line_of("export"));
    }
    text
}

fn list(catalogue: &Catalogue) -> String {
    catalogue.services().iter().map(|service| heading(service) + &method_lines(service)).collect()
}

/// A line with the name of a service, its place in the source, and its properties.
fn heading(service: &ServiceDescriptor) -> String {
    let compat = match service.compat {
        Compat::None => String::new(),
        level @ (Compat::Full | Compat::Backward) => format!(", {} compatible", level.as_str()),
    };
    let internal = if service.is_internal { ", internal" } else { "" };
    format!("{} ({}:{}{compat}{internal})\n", service.name, service.file, service.line)
}

/// A line for each method: its name, whether it may be repeated, and its summary.
fn method_lines(service: &ServiceDescriptor) -> String {
    let mut text = String::new();
    for method in service.methods {
        text +=
            &format!("  {:<24} {:<10} {}\n", method.name, method.idempotency.as_str(), summary(&method.description()));
    }
    text
}

#[cfg(test)]
#[allow(dead_code, unreachable_pub, reason = "only the descriptors of the services are used")]
mod tests {
    use super::*;

    mod types {
        /// What is in a cart.
        #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        pub struct Shop {
            pub items: u32,
        }
    }

    mod v1 {
        #[crate::service(crate = "crate", prefix = "v1")]
        pub trait Shop: Send + Sync {
            async fn cart(&self) -> crate::RpcResult<super::types::Shop>;
        }
    }

    mod v2 {
        #[crate::service(crate = "crate", prefix = "v2")]
        pub trait Shop: Send + Sync {
            async fn count(&self) -> crate::RpcResult<u32>;
        }
    }

    #[test]
    fn services_and_a_type_of_one_name_are_all_shown() {
        let catalogue = Catalogue::new(&[&v1::SHOP_SERVICE, &v2::SHOP_SERVICE]).unwrap();
        let parts = ["\n  v1.cart   ", "\n  v2.count   ", "What is in a cart."];
        for (name, expected) in
            [("Shop", [true, true, true]), ("shop", [true, true, false]), ("v2", [false, true, false])]
        {
            let text = show(&catalogue, name, "http://localhost").unwrap();
            assert_eq!(parts.map(|part| text.contains(part)), expected, "{name}: {text}");
        }
    }
}
