//! What the author of a program says about it in its documents.

use serde_json::{Value, json};

use super::names::pascal;
use crate::{Catalogue, ServiceDescriptor};

/// The name of the security scheme in OpenAPI documents.
const BEARER: &str = "bearer";

/// What documents say about a program besides its services. Everything has a default.
///
/// ```
/// # use traitwire_schema::{Catalogue, DocumentInfo, ServiceDescriptor};
/// # static SHOP_SERVICE: ServiceDescriptor = ServiceDescriptor::new("Shop");
/// let info = DocumentInfo::new()
///     .title("Corner shop")
///     .version(env!("CARGO_PKG_VERSION"))
///     .description("Sells a little of everything.")
///     .server("https://shop.example.com/api")
///     .bearer_security();
/// let catalogue = Catalogue::new(&[&SHOP_SERVICE])?.with_info(info);
/// assert_eq!(catalogue.openapi()["info"]["title"], "Corner shop");
/// # Ok::<(), traitwire_schema::SchemaError>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DocumentInfo {
    title: Option<String>,
    pub(crate) version: Option<String>,
    description: Option<String>,
    servers: Vec<String>,
    token: Token,
    /// What the public documents say instead.
    public: Option<Box<Self>>,
}

/// Whether calls have a bearer token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Token {
    #[default]
    None,
    /// It depends on how the server is started.
    Optional,
    Required,
}

impl DocumentInfo {
    /// The defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the title. By default, it consists of the names of the services.
    #[must_use]
    pub fn title(mut self, title: impl Into<String>) -> Self {
        self.title = Some(title.into());
        self
    }

    /// Sets the version of the program. By default, it is `0.0.0+`, followed by the fingerprint of all contracts.
    #[must_use]
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.version = Some(version.into());
        self
    }

    /// Sets the description, in Markdown.
    #[must_use]
    pub fn description(mut self, description: impl Into<String>) -> Self {
        self.description = Some(description.into());
        self
    }

    /// Adds the URL of a server. By default, clients call the server that the document comes from.
    #[must_use]
    pub fn server(mut self, url: impl Into<String>) -> Self {
        self.servers.push(url.into());
        self
    }

    /// Says that every call needs the header `Authorization: Bearer TOKEN`. This only describes the program: a layer
    /// must check the header.
    #[must_use]
    pub fn bearer_security(mut self) -> Self {
        self.token = Token::Required;
        self
    }

    /// Says that a server may ask for a bearer token.
    #[doc(hidden)]
    #[must_use]
    pub fn optional_bearer_security(mut self) -> Self {
        self.token = Token::Optional;
        self
    }

    /// Sets what the public documents say. A node and its binary agree on that, although they have been released with
    /// different titles for the other documents.
    #[doc(hidden)]
    #[must_use]
    pub fn in_public(mut self, info: Self) -> Self {
        self.public = Some(Box::new(info));
        self
    }

    pub(super) fn for_public(&self) -> Self {
        self.public.as_deref().unwrap_or(self).clone()
    }

    /// The URLs of the servers, as OpenAPI and OpenRPC describe them.
    pub(crate) fn servers(&self) -> Vec<Value> {
        self.servers.iter().map(|url| json!({ "url": url })).collect()
    }

    pub(crate) fn token(&self) -> Token {
        self.token
    }

    /// The object `security` of an OpenAPI document. An empty list says that calls need nothing, where linters would
    /// take a missing one for an oversight.
    pub(crate) fn security(&self) -> Value {
        match self.token {
            Token::None => json!([]),
            Token::Optional => json!([{}, { BEARER: [] }]),
            Token::Required => json!([{ BEARER: [] }]),
        }
    }

    /// The definitions of the schemes that [`DocumentInfo::security`] names.
    pub(crate) fn security_schemes(&self) -> Option<Value> {
        match self.token {
            Token::None => None,
            Token::Optional | Token::Required => Some(json!({ BEARER: { "type": "http", "scheme": "bearer" } })),
        }
    }
}

impl Catalogue {
    /// The catalogue with what its documents say about the program.
    #[must_use]
    pub fn with_info(mut self, info: DocumentInfo) -> Self {
        self.info = info;
        self
    }

    /// The title of the documents. By default, these are the names of all services that they describe.
    pub(crate) fn title(&self) -> String {
        self.info.title.clone().unwrap_or_else(|| {
            let names: Vec<String> = self.services().iter().map(|service| self.service_name(service)).collect();
            names.join(", ")
        })
    }

    /// What the author says about the program.
    pub(crate) fn description(&self) -> Option<&str> {
        self.info.description.as_deref()
    }

    /// The name of a service in documents. Versions of one trait have the same name, so they also show their prefixes.
    pub(crate) fn service_name(&self, service: &ServiceDescriptor) -> String {
        let namesakes = self.services().iter().filter(|other| other.name == service.name).count();
        if namesakes == 1 { service.name.to_owned() } else { format!("{}{}", service.name, pascal(service.prefix)) }
    }
}
