//! A catalogue as one HTML page that needs no server, no other file and no network.
//!
//! The page is complete without its script. The script adds search, folding, types that unfold in place, tabs for the
//! samples, a switch between light and dark and, if the page comes from a live server, forms that call it. All text is
//! escaped where it is written ([`escape`]), the script never turns text into HTML, and the policy forbids all scripts
//! and styles except its own.

mod badges;
mod method;
mod parts;
mod prose;

use std::collections::BTreeMap;

use badges::{Badge, badges, compat_badge};
use parts::fields;
use prose::prose;

use crate::catalogue::Token;
use crate::catalogue::public::is_public;
use crate::doc_comment::first_paragraph;
use crate::documents::errors::ERROR_DOCS;
use crate::documents::grpc::Table;
use crate::documents::keys::http_note;
use crate::documents::markdown::EXAMPLE_URL;
use crate::documents::outline::Outline;
use crate::documents::samples::Samples;
use crate::documents::state::StateTypes;
use crate::documents::text::{method_anchor, type_anchor};
use crate::references::references;
use crate::{Catalogue, Code, ServiceDescriptor};

const SCRIPT: &str = include_str!("html/page.js");
const STYLE: &str = include_str!("html/page.css");

/// What the page may do: run its own script and style, which the browser recognizes by their SHA-256, and call the
/// server that it comes from. A test fails, and prints the new hashes, when `page.js` or `page.css` changes.
const POLICY: &str = "default-src 'none'; script-src 'sha256-cmhXhu8+v5lwpf6aA7+YTk2T5gU2QtUd4kE3LPPb2PE='; \
style-src 'sha256-jny49JzL3iD8/dmzCCL+a5pU0Jz62I9eiWvqFne6OMQ='; img-src data:; connect-src 'self'; \
base-uri 'none'; form-action 'none'";

/// Where a reader enters the token for the calls of the page.
const TOKEN_FIELD: &str = "<p class=\"token\" hidden><label for=\"token\">Token for “Try it”</label>\
<input id=\"token\" type=\"password\" autocomplete=\"off\"></p>\n";

/// How the samples get a token.
const TOKEN_NOTE: &str = "<p>If the server asks for a token, send <code>Authorization: Bearer TOKEN</code>. The Python \
client has the option <code>token</code> for that, and the TypeScript client <code>headers</code>.</p>\n";

/// Leads from the page with all services to the one for callers.
const PUBLIC_NOTICE: &str = "<p class=\"notice\">This page and its clients also have the services for operators and \
nodes. Send callers to <a href=\"public/docs\">the public page</a>.</p>";

/// The icon of the page: braces, as around a JSON object.
const ICON: &str = "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 32 32'%3E%3Crect \
width='32' height='32' rx='8' fill='%23346d6b'/%3E%3Ctext x='16' y='22.5' font-family='monospace' font-size='18' \
font-weight='bold' fill='white' text-anchor='middle'%3E%7B%7D%3C/text%3E%3C/svg%3E";

/// The Content-Security-Policy of the page that [`Catalogue::html`] returns, for a server to send with it.
pub fn html_policy() -> &'static str {
    POLICY
}

/// The places where a type is used: the anchor and the name of each.
type Users<'a> = BTreeMap<&'a str, Vec<(String, &'a str)>>;

impl Catalogue {
    /// All services, methods, types and error codes as one page of HTML.
    pub fn html(&self) -> String {
        let title = escape(&self.title());
        let users = self.users();
        let samples = Samples::new(self);
        let services: String = self.services().iter().map(|service| self.html_service(service, &samples)).collect();
        let types: String = self.types().keys().map(|name| self.html_type(name, &users)).collect();
        format!(
            "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
             <meta http-equiv=\"Content-Security-Policy\" content=\"{POLICY}\">\n\
             <title>{title} API</title>\n<link rel=\"icon\" href=\"{ICON}\">\n<style>{STYLE}</style>\n</head>\n<body>\n\
             <a class=\"skip\" href=\"#main\">Skip to the content</a>\n{bar}\n<div class=\"page\">\n{contents}\n\
             <main id=\"main\" tabindex=\"-1\">\n{intro}\n{services}\
             <section id=\"types\" aria-labelledby=\"types-title\">\
             <h2 id=\"types-title\">Types</h2>\n{types}</section>\n\
             {errors}\n<footer><p>Fingerprint <code>{fingerprint}</code></p></footer>\n</main>\n</div>\n\
             <script>{SCRIPT}</script>\n</body>\n</html>\n",
            bar = bar(&title),
            contents = self.html_contents(),
            intro = self.html_intro(),
            errors = errors(),
            fingerprint = self.fingerprint(),
        )
    }

    /// The header of the page: title, description, counts, links to the clients, and any MCP address and token field.
    fn html_intro(&self) -> String {
        let methods: usize = self.services().iter().map(|service| service.methods.len()).sum();
        let description = self.description().map(|text| format!("<div class=\"prose\">{}</div>\n", prose(text)));
        let version = match &self.info.version {
            Some(version) => format!("Version {}: ", escape(version)),
            None => String::new(),
        };
        let token = if self.info.token() == Token::None { String::new() } else { [TOKEN_NOTE, TOKEN_FIELD].concat() };
        let documents = self.html_documents();
        let has_grpc = self.services().iter().any(|service| service.grpc.is_some());
        let grpc = if has_grpc { " Methods with a gRPC name also take gRPC, gRPC-Web and Connect calls." } else { "" };
        let tools = if self.offered_tools.is_empty() { String::new() } else { tools_address() };
        format!(
            "<header class=\"intro\"><h1>{}</h1>\n{}<p>{version}{}, {}, {}. Every method is \
             <code>POST /method</code> with JSON arguments and a JSON reply.{grpc}</p>\n{tools}{documents}{token}\
             <p id=\"found\" class=\"found\" role=\"status\" hidden></p></header>",
            escape(&self.title()),
            description.unwrap_or_default(),
            counted(self.services().len(), "service"),
            counted(methods, "method"),
            counted(self.types().len(), "type"),
        )
    }

    /// The table of contents. Internal services are folded.
    fn html_contents(&self) -> String {
        let link = |class: &str, anchor: &str, name: &str| {
            format!("<li><a class=\"{class}\" href=\"#{0}\">{1}</a></li>", escape(anchor), escape(name))
        };
        let service = |service: &&ServiceDescriptor| {
            let mut methods: String = service
                .methods
                .iter()
                .map(|method| {
                    let class = if method.deprecated.is_some() { "mono deprecated" } else { "mono" };
                    link(class, &method_anchor(method.name), method.name)
                })
                .collect();
            if service.state.is_some() {
                methods += &link("mono", &format!("state-{}", self.service_name(service)), "State");
            }
            let name = escape(&self.service_name(service));
            let group = format!("<a class=\"group\" href=\"#service-{name}\">{name}</a>");
            if service.is_internal {
                format!(
                    "<li><details class=\"internal\">\
                     <summary>{name} <span class=\"mark\">internal</span></summary>{group}\
                     <ul>{methods}</ul></details></li>"
                )
            } else {
                format!("<li>{group}<ul>{methods}</ul></li>")
            }
        };
        let types: String = self.types().keys().map(|name| link("mono", &type_anchor(name), name)).collect();
        format!(
            "<nav aria-label=\"Contents\"><details open><summary>Contents</summary><ul class=\"contents\">{}\
             <li><a class=\"group\" href=\"#types\">Types</a><ul>{types}</ul></li>\
             <li><a class=\"group\" href=\"#errors\">Errors</a></li></ul></details></nav>",
            self.services().iter().map(service).collect::<String>()
        )
    }

    /// The section of a service with all its methods, which are folded if it is internal.
    fn html_service(&self, service: &'static ServiceDescriptor, samples: &Samples<'_>) -> String {
        let name = escape(&self.service_name(service));
        // Servers and the schema commands report an invalid table.
        let table = Table::new(service).ok().flatten();
        let mut methods: String =
            service.methods.iter().map(|method| self.html_method(service, method, table.as_ref(), samples)).collect();
        let mut service_badges = Vec::new();
        if service.is_internal {
            let count = counted(service.methods.len(), "method");
            let summary = format!("{count} for other parts of the same system, not for its users");
            methods = format!("<details class=\"internal\"><summary>{summary}</summary>\n{methods}</details>");
            service_badges.push(Badge::plain("internal"));
        }
        service_badges.push(compat_badge(service));
        format!(
            "<section class=\"service\" id=\"service-{name}\" aria-labelledby=\"service-{name}-title\">\n\
             <div class=\"head\"><h2 id=\"service-{name}-title\">{name}</h2>{badges}</div>\n\
             <div class=\"prose\">{docs}</div>\n{methods}{state}</section>\n",
            state = StateTypes::new(service).map(|state| state_article(&name, &state)).unwrap_or_default(),
            badges = badges(&service_badges),
            docs = prose(&service.description()) + &http_note(service).map(|note| prose(&note)).unwrap_or_default(),
        )
    }

    /// The article of the named type `name`, with links to the methods and types that use it.
    fn html_type(&self, name: &str, users: &Users<'_>) -> String {
        let outline = Outline::new(&self.definitions()[name], self.definitions());
        let anchor = escape(&type_anchor(name));
        let used: Vec<String> = users
            .get(name)
            .into_iter()
            .flatten()
            .map(|(anchor, name)| format!("<a class=\"mono\" href=\"#{}\">{}</a>", escape(anchor), escape(name)))
            .collect();
        format!(
            "<article class=\"type\" id=\"{anchor}\" data-search=\"{search}\">\n\
             <h3><a href=\"#{anchor}\">{name}</a></h3>\n\
             <div class=\"prose\">{docs}</div>{fields}\n<p class=\"used\">Used by {used}</p>\n</article>\n",
            search = escape(&format!("{name} {}", first_paragraph(outline.docs)).to_lowercase()),
            name = escape(name),
            docs = prose(outline.docs),
            fields = fields(&outline),
            used = used.join(", "),
        )
    }

    /// The methods and types that refer to each type directly.
    fn users(&self) -> Users<'_> {
        let mut users = Users::new();
        let mut add = |schema, anchor: String, name| {
            for used in references(schema) {
                let places = users.entry(used).or_default();
                // A method or type is listed once. All its uses are added in a row, so only the last can be the same.
                if places.last().is_none_or(|(last, _)| *last != anchor) {
                    places.push((anchor.clone(), name));
                }
            }
        };
        for (_, method) in self.methods() {
            for message in self.messages(method).iter() {
                add(&message.schema, method_anchor(method.name), method.name);
            }
        }
        for (name, schema) in self.types() {
            add(schema, type_anchor(name), name.as_str());
        }
        users
    }

    /// The links to the other documents. Only a server has those, so the script shows them.
    fn html_documents(&self) -> String {
        let mut links = vec![
            ("client.py".to_owned(), "Python client".to_owned()),
            ("client.ts".to_owned(), "TypeScript client".to_owned()),
            // The usual generators do not read version 3.2.
            ("openapi-3.1.json".to_owned(), "OpenAPI".to_owned()),
            ("openrpc.json".to_owned(), "OpenRPC".to_owned()),
            ("schema.md".to_owned(), "Markdown".to_owned()),
        ];
        links.extend(self.proto_links());
        let item =
            |(path, name): &(String, String)| format!("<li><a href=\"{}\">{}</a></li>", escape(path), escape(name));
        let items: String = links.iter().map(item).collect();
        let has_other_services = !self.services().iter().all(|service| is_public(service));
        let notice = if has_other_services { PUBLIC_NOTICE } else { "" };
        format!(
            "<div class=\"documents\" hidden>{notice}<ul aria-label=\"Clients and descriptions\">{items}</ul></div>\n"
        )
    }

    /// The path and the name of each `.proto` file.
    fn proto_links(&self) -> Vec<(String, String)> {
        let files = self.grpc_files().unwrap_or_default();
        let mut links = Vec::new();
        for (path, _) in files.iter().filter(|(path, _)| path.ends_with(".proto")) {
            let name = path.rsplit('/').next().unwrap_or(path);
            links.push((format!("grpc/{path}"), name.to_owned()));
        }
        links
    }
}

/// The article about the state of the service with this escaped name, with the types in that state.
fn state_article(service: &str, state: &StateTypes) -> String {
    // These types are not those of the messages, so their names must not link there.
    let describe = |outline: Outline<'_>| {
        let docs = prose(outline.docs);
        format!("<div class=\"prose\">{docs}</div>{}", fields(&outline.without_links()))
    };
    let describe_type = |(name, outline)| format!("<h4>{}</h4>{}", escape(name), describe(outline));
    let types: String = state.types().map(describe_type).collect();
    format!(
        "<article class=\"type\" id=\"state-{service}\" data-search=\"state\">\n\
         <h3><a href=\"#state-{service}\">State</a></h3>\n{}{types}</article>\n",
        describe(state.outline())
    )
}

/// The paragraph with the address of the MCP tools. The script replaces the URL with that of a live server.
fn tools_address() -> String {
    format!("<p>Assistants reach the tools by MCP at <code id=\"mcp\">{EXAMPLE_URL}/mcp</code>.</p>\n")
}

/// A count with its noun, such as `1 method` and `2 methods`.
fn counted(count: usize, one: &str) -> String {
    format!("{count} {one}{}", if count == 1 { "" } else { "s" })
}

/// The bar at the top of the page. `title` is escaped already.
fn bar(title: &str) -> String {
    format!(
        "<header class=\"bar\"><a class=\"title\" href=\"#main\">{title}</a>\n\
         <search class=\"search\" hidden><label for=\"search\">Search</label>\
         <input id=\"search\" type=\"search\" placeholder=\"Search methods and types\" autocomplete=\"off\" \
         spellcheck=\"false\" aria-keyshortcuts=\"/\"><kbd aria-hidden=\"true\">/</kbd></search>\n\
         <button type=\"button\" id=\"theme\" class=\"theme\" hidden>Dark</button></header>"
    )
}

/// The section with the table of error codes.
fn errors() -> String {
    let row = |code: &Code| {
        let name = code.as_str();
        let status = code.http_status();
        let docs = escape(code.description());
        format!("<tr><td><code>{name}</code></td><td>{status}</td><td>{docs}</td></tr>")
    };
    let rows: String = Code::ALL.iter().map(row).collect();
    format!(
        "<section id=\"errors\" aria-labelledby=\"errors-title\"><h2 id=\"errors-title\">Errors</h2>\n\
         <div class=\"prose\">{}</div>\n\
         <div class=\"table\"><table><thead><tr><th scope=\"col\">Code</th><th scope=\"col\">HTTP</th>\
         <th scope=\"col\">Meaning</th></tr></thead><tbody>{rows}</tbody></table></div></section>",
        prose(ERROR_DOCS)
    )
}

/// Escapes `text` for HTML elements and attributes.
fn escape(text: &str) -> String {
    // The ampersand comes first, because the other replacements contain one.
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;").replace('\'', "&#39;")
}
