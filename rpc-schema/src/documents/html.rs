//! A catalogue as one HTML page that needs no server, no other file and no network.
//!
//! The page is complete without its script. The script adds search, folding, buttons to copy, a switch between light
//! and dark and, if the page comes from a live server, forms that call it. All text is escaped where it is written
//! ([`escape`]), the script never turns text into HTML, and the policy forbids all scripts and styles except its own.

mod parts;
mod prose;

use std::collections::BTreeMap;

use parts::{fields, json_block, type_html};
use prose::{inline, prose};

use crate::doc_comment::first_paragraph;
use crate::documents::errors::{ERROR_DOCS, code_note};
use crate::documents::grpc::Table;
use crate::documents::keys::{http_note, takes_key};
use crate::documents::markdown::EXAMPLE_URL;
use crate::documents::outline::Outline;
use crate::documents::state::StateTypes;
use crate::documents::text::{call_option_badges, curl, method_anchor, reply_title, stream_badge, type_anchor};
use crate::example::error_field;
use crate::references::references;
use crate::schema::Piece;
use crate::{Catalogue, Code, Compat, Idempotency, Message, MethodDescriptor, ServiceDescriptor};

const SCRIPT: &str = include_str!("html/page.js");
const STYLE: &str = include_str!("html/page.css");

/// What the page may do: run its own script and style, which the browser recognizes by their SHA-256, and call the
/// server that it comes from. A test fails, and prints the new hashes, when `page.js` or `page.css` changes.
const POLICY: &str = "default-src 'none'; script-src 'sha256-cBykkCmis7DyYwcQZhVVUltlfvwUi2LjPbsL7Z1XCXc='; \
style-src 'sha256-q+LcfX5hBvotTzOVntjZKn8cciB/ID1BMutgWHIc+I0='; img-src data:; connect-src 'self'; \
base-uri 'none'; form-action 'none'";

/// Where a reader enters the token for the calls of the page.
const TOKEN_FIELD: &str = "<p class=\"token\" hidden><label for=\"token\">Token for “Try it”</label>\
<input id=\"token\" type=\"password\" autocomplete=\"off\"></p>\n";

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
        let services: String = self.services().iter().map(|service| self.html_service(service)).collect();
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
             {errors}\n{footer}\n</main>\n</div>\n<script>{SCRIPT}</script>\n</body>\n</html>\n",
            bar = bar(&title),
            contents = self.html_contents(),
            intro = self.html_intro(),
            errors = errors(),
            footer = self.html_footer(),
        )
    }

    /// The header of the page: title, description, counts, and any MCP address and token field.
    fn html_intro(&self) -> String {
        let methods: usize = self.services().iter().map(|service| service.methods.len()).sum();
        let description = self.description().map(|text| format!("<div class=\"prose\">{}</div>\n", prose(text)));
        let version = match &self.info.version {
            Some(version) => format!("Version {}: ", escape(version)),
            None => String::new(),
        };
        let token = if self.info.security().is_some() { TOKEN_FIELD } else { "" };
        let has_grpc = self.services().iter().any(|service| service.extensions().grpc().is_some());
        let grpc = if has_grpc { " Methods with a gRPC name also take gRPC, gRPC-Web and Connect calls." } else { "" };
        let tools = if self.offered_tools.is_empty() { String::new() } else { tools_address() };
        format!(
            "<header class=\"intro\"><h1>{}</h1>\n{}<p>{version}{}, {}, {}. Every method is \
             <code>POST /method</code> with JSON arguments and a JSON reply.{grpc}</p>\n{tools}{token}\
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
            if service.extensions().state().is_some() {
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
    fn html_service(&self, service: &'static ServiceDescriptor) -> String {
        let name = escape(&self.service_name(service));
        // Servers and the schema commands report an invalid table.
        let table = Table::new(service).ok().flatten();
        let mut methods: String =
            service.methods.iter().map(|method| self.html_method(service, method, table.as_ref())).collect();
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
            docs = prose(service.docs) + &http_note(service).map(|note| prose(&note)).unwrap_or_default(),
        )
    }

    /// The article of a method. `table` is the gRPC table of its service, if that has one.
    fn html_method(&self, service: &ServiceDescriptor, method: &MethodDescriptor, table: Option<&Table>) -> String {
        let messages = self.messages(method);
        let anchor = escape(&method_anchor(method.name));
        let arguments = self.example(&messages.arguments.document);
        let deprecated = method
            .deprecated
            .map(|reason| format!("<p class=\"warning\"><strong>Deprecated:</strong> {}</p>", inline(reason)));
        let codes = code_note(method).map(|note| prose(&note)).unwrap_or_default();
        let error = messages.error.as_ref().map(|error| self.html_message("Error of its own", error, &codes));
        // These `data-` attributes tell the script of the page whether the reply is a stream, whether the method takes
        // an idempotency key, and which field of a successful reply can report a refusal.
        let stream = if method.is_stream() { " data-stream" } else { "" };
        let keyed = if takes_key(service, method) { " data-keyed" } else { "" };
        let refusal = error_field(&self.definitions()[&messages.reply.document], self.definitions())
            .map(|field| format!(" data-refusal=\"{}\"", escape(field)));
        let bearer = if self.info.security().is_some() { " --oauth2-bearer \"$TOKEN\"" } else { "" };
        // The filter finds what a folded method shows, which is its first paragraph.
        let search = format!("{} {} {}", method.name, method.aliases.join(" "), first_paragraph(method.docs));
        format!(
            "<article class=\"method\" id=\"{anchor}\" data-method=\"{name}\" data-search=\"{search}\"{data}>\n\
             <div class=\"head\"><h3><a href=\"#{anchor}\"><span class=\"verb\">POST</span> /{name}</a></h3>\
             {badges}</div>\n\
             {deprecated}<div class=\"prose\">{docs}</div>{grpc}\n\
             <div class=\"messages\">{taken}{reply}{error}</div>\n\
             <div class=\"code\"><pre class=\"shell\"><code>{curl}</code></pre>\
             <button type=\"button\" class=\"copy\" hidden>Copy</button></div>\n\
             {form}</article>\n",
            name = escape(method.name),
            search = escape(&search.to_lowercase()),
            data = refusal.unwrap_or_default() + stream + keyed,
            badges = badges(&method_badges(service, method, self.tool_name(method))),
            deprecated = deprecated.unwrap_or_default(),
            docs = prose(method.docs),
            grpc = table.and_then(|table| grpc_name(table, method)).unwrap_or_default(),
            taken = self.html_message(self.arguments_title(method), &messages.arguments, ""),
            reply = self.html_message(reply_title(method), &messages.reply, ""),
            error = error.unwrap_or_default(),
            curl = escape(&(curl(EXAMPLE_URL, method, &arguments) + bearer)),
            // People should not try out internal methods: a vote for a new term, for example, deposes a leader.
            form = if service.is_internal { "" } else { "<div class=\"try\" hidden></div>\n" },
        )
    }

    /// A message with its fields and an example. `note` is HTML that comes before them.
    fn html_message(&self, title: &str, message: &Message, note: &str) -> String {
        let outline = self.message_outline(message);
        // `document` is the name of the message's schema. Only a named type has an article to link to.
        let is_type = self.types().contains_key(&message.document);
        let name = if is_type { type_html(&[Piece::Type(&message.document)]) } else { String::new() };
        // The first word of the title is the CSS class: `reply` for "Reply, item by item".
        let class = title.split([' ', ',']).next().unwrap_or_default().to_lowercase();
        format!(
            "<section class=\"message {class}\"><h4>{title} {name}</h4>{note}{}{}</section>",
            fields(&outline),
            json_block(&self.example(&message.document))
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

    fn html_footer(&self) -> String {
        format!(
            "<footer><p>Fingerprint <code>{}</code></p>\n<p class=\"documents\" hidden>Also as \
             <a href=\"openapi.json\">OpenAPI</a>, <a href=\"openrpc.json\">OpenRPC</a>, \
             <a href=\"client.ts\">TypeScript</a>, <a href=\"client.py\">Python</a>, \
             <a href=\"schema.md\">Markdown</a>.</p></footer>",
            self.fingerprint()
        )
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

/// The paragraph with the full name of a method in gRPC.
fn grpc_name(table: &Table, method: &MethodDescriptor) -> Option<String> {
    let entry = table.methods.iter().find(|entry| entry.descriptor.name == method.name)?;
    let name = entry.names.first()?;
    Some(format!("<p class=\"grpc\">gRPC: <code>{}/{}</code></p>", escape(&table.path()), escape(name)))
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

/// A property of a service or a method in a few words.
struct Badge {
    /// The CSS class, which gives it its colour.
    class: &'static str,
    text: String,
}

impl Badge {
    fn new(class: &'static str, text: impl Into<String>) -> Self {
        Self { class, text: text.into() }
    }

    fn plain(text: impl Into<String>) -> Self {
        Self::new("plain", text)
    }
}

fn compat_badge(service: &ServiceDescriptor) -> Badge {
    match service.compat {
        Compat::Full => Badge::new("compat", "full compatibility"),
        Compat::Backward => Badge::new("compat", "backward compatible"),
        Compat::None => Badge::new("loose", "no compatibility promised"),
    }
}

/// The properties of a method. `tool` is its name as a tool, if it is one.
fn method_badges(service: &ServiceDescriptor, method: &MethodDescriptor, tool: Option<&str>) -> Vec<Badge> {
    let mut badges = vec![match method.idempotency {
        Idempotency::None => Badge::new("changes", "changes state"),
        Idempotency::Idempotent => Badge::new("idempotent", "idempotent"),
        Idempotency::ReadOnly => Badge::new("read", "read only"),
    }];
    if let Some(name) = tool {
        badges.push(Badge::new("tool", format!("tool {name}")));
    }
    if takes_key(service, method) {
        badges.push(Badge::plain("takes an idempotency key"));
    }
    if method.deprecated.is_some() {
        badges.push(Badge::new("deprecated", "deprecated"));
    }
    if let Some(stream) = method.stream {
        badges.push(Badge::plain(stream_badge(stream)));
    }
    badges.push(compat_badge(service));
    badges.extend(call_option_badges(method).into_iter().map(Badge::plain));
    badges.extend(method.aliases.iter().map(|alias| Badge::plain(format!("also {alias}"))));
    badges
}

fn badges(badges: &[Badge]) -> String {
    let item = |Badge { class, text }: &Badge| format!("<li class=\"{class}\">{}</li>", escape(text));
    format!("<ul class=\"badges\">{}</ul>", badges.iter().map(item).collect::<String>())
}

/// Escapes `text` for HTML elements and attributes.
fn escape(text: &str) -> String {
    // The ampersand comes first, because the other replacements contain one.
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;").replace('\'', "&#39;")
}
