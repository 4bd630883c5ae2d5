//! The HTTP client of a command, with the certificates that its arguments name.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use http::HeaderValue;
use http::header::AUTHORIZATION;
use reqwest::{ClientBuilder, NoProxy, Proxy};

use crate::cleartext::CleartextGuard;
#[cfg(feature = "tls")]
use crate::tls::{Tls, TlsError, TlsFiles};
use crate::transport::http_client::http_client_builder;
use crate::{Call, RpcClient, RpcClientBuilder, RpcResult};

/// The largest file of a token. Even a signed token for a proxy is far smaller, so a larger file is the wrong one, and
/// its content must not be sent to a server.
const TOKEN_FILE_BYTES_MAX: usize = 64 << 10;

/// The files for TLS, in PEM format. They are read again when they change.
#[cfg(feature = "tls")]
#[derive(Args, Clone, Debug, Default)]
pub struct CertificateFiles {
    /// The certificate with which this process identifies itself.
    #[arg(id = "cert_file", long = "cert", value_name = "FILE", env = "TRAITWIRE_CERT", requires = "key_file")]
    pub cert: Option<PathBuf>,
    /// The private key of the certificate.
    #[arg(id = "key_file", long = "key", value_name = "FILE", env = "TRAITWIRE_KEY", requires = "cert_file")]
    pub key: Option<PathBuf>,
    /// The certificate authority (CA) that signed the certificates of others. By default, the system's CAs.
    #[arg(id = "ca_file", long = "ca", value_name = "FILE", env = "TRAITWIRE_CA")]
    pub ca: Option<PathBuf>,
}

#[cfg(feature = "tls")]
impl CertificateFiles {
    /// Reads the files; `None` if neither a certificate nor a CA is named. With `requires_certificates`, a server
    /// refuses callers that have no certificate.
    pub fn open(&self, requires_certificates: bool) -> Result<Option<Tls>, TlsError> {
        let Self { cert, key, ca } = self.clone();
        if cert.is_none() && ca.is_none() {
            return Ok(None);
        }
        Tls::open(TlsFiles { certificate: cert, key, authorities: ca, requires_certificates }).map(Some)
    }
}

/// The token of a command.
#[derive(Args, Clone, Debug, Default)]
struct TokenFile {
    /// A file with the bearer token that identifies the caller.
    #[arg(id = "token_file", long = "token-file", value_name = "FILE", env = "TRAITWIRE_TOKEN_FILE")]
    path: Option<PathBuf>,
    /// Send credentials to other machines without TLS, on a network that you trust.
    #[arg(id = "insecure_token", long = "insecure", env = "TRAITWIRE_INSECURE")]
    #[arg(value_parser = BoolishValueParser::new())]
    is_insecure: bool,
}

impl TokenFile {
    /// Reads the file, and returns the value for the header `Authorization`; `None` if no file is named.
    fn header(&self) -> Result<Option<HeaderValue>, String> {
        let Some(path) = &self.path else { return Ok(None) };
        let shown = path.display();
        let text = read_token_file(path).map_err(|error| format!("cannot read {shown}: {error}"))?;
        let token = token(&text).ok_or_else(|| format!("{shown} is empty: it must contain a token"))?;
        let header = HeaderValue::try_from(format!("Bearer {token}"));
        let mut header = header.map_err(|_| format!("{shown} must contain a token and nothing else"))?;
        header.set_sensitive(true);
        Ok(Some(header))
    }
}

/// The proxy of a command.
#[derive(Args, Clone, Debug, Default)]
struct ProxyUrl {
    /// Reach the servers through this HTTP proxy. NO_PROXY applies, but HTTP_PROXY and the like are ignored.
    #[arg(id = "forward_proxy", long = "forward-proxy", value_name = "URL")]
    #[arg(env = "TRAITWIRE_FORWARD_PROXY", hide_env_values = true)]
    url: Option<String>,
}

impl ProxyUrl {
    /// A client with these settings that uses the proxy; `None` if none is named. An empty URL names none, so that a
    /// script can pass a variable that may be unset.
    fn client(&self, settings: impl FnOnce() -> ClientBuilder) -> Result<Option<reqwest::Client>, String> {
        let Some(url) = self.url.as_deref().filter(|url| !url.is_empty()) else { return Ok(None) };
        let invalid = || "--forward-proxy needs a URL such as http://proxy.internal:3128".to_owned();
        if !url.starts_with("http://") && !url.starts_with("https://") {
            return Err(invalid());
        }
        let proxy = Proxy::all(url).map_err(|_| invalid())?.no_proxy(NoProxy::from_env());
        settings().proxy(proxy).build().map(Some).map_err(|_| invalid())
    }
}

/// Reads no more than the bound allows: the file may be a pipe, which has no size to ask for.
fn read_token_file(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(TOKEN_FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > TOKEN_FILE_BYTES_MAX {
        let kibibytes = TOKEN_FILE_BYTES_MAX >> 10;
        return Err(io::Error::other(format!("it has more than {kibibytes} KiB, which is too much for a token")));
    }
    Ok(traitwire_schema::text::decode(&bytes)?.into_owned())
}

/// The token in a file: alone, as the value of a header, or as `token add --json` prints it.
fn token(text: &str) -> Option<String> {
    let printed = serde_json::from_str::<serde_json::Value>(text).ok();
    let in_json = printed.as_ref().and_then(|printed| printed.get("token")?.as_str());
    let mut token = in_json.unwrap_or(text).trim();
    if let Some((scheme, rest)) = token.split_once(' ')
        && scheme.eq_ignore_ascii_case("bearer")
    {
        token = rest.trim();
    }
    if token.is_empty() { None } else { Some(token.to_owned()) }
}

/// The HTTP client with which a command calls servers. Unusable files are reported as a usage error.
#[derive(Clone, Debug, Default)]
pub struct HttpClient {
    /// `None` if the arguments name no certificates.
    client: Option<reqwest::Client>,
    /// Takes its place if they name a proxy.
    proxied: Option<reqwest::Client>,
    authorization: Option<HeaderValue>,
    token_file: TokenFile,
}

impl HttpClient {
    /// A client that uses the certificates of `tls`, if there are any.
    #[cfg(feature = "tls")]
    pub fn with(tls: Option<&Tls>) -> Self {
        Self { client: tls.map(Tls::http_client), ..Self::default() }
    }

    /// Reads the file of the token again, and returns whether that has changed. While the file cannot be used, as in
    /// the middle of an edit, the old token stays.
    pub fn reload_token(&mut self) -> bool {
        let Ok(Some(token)) = self.token_file.header() else { return false };
        self.authorization.replace(token.clone()) != Some(token)
    }

    /// The client, if the arguments name certificates.
    pub fn certified(&self) -> Option<&reqwest::Client> {
        self.client.as_ref().and(self.chosen())
    }

    fn chosen(&self) -> Option<&reqwest::Client> {
        self.proxied.as_ref().or(self.client.as_ref())
    }

    /// The settings of a client for the server at a URL.
    pub fn client(&self, url: &str) -> RpcClientBuilder {
        self.apply(RpcClient::builder(url))
    }

    /// Gives a client the certificates and the bearer token that the arguments name, if any.
    pub fn apply(&self, client: RpcClientBuilder) -> RpcClientBuilder {
        let client = match self.chosen() {
            Some(http) => client.http_client(http.clone()),
            None => client,
        };
        let client = if self.token_file.is_insecure { client.insecure() } else { client };
        match &self.authorization {
            Some(token) => client.header(AUTHORIZATION, token.clone()),
            None => client,
        }
    }

    /// Fails if [`HttpClient::get`] would send the token to this URL in clear, against the arguments.
    pub(super) fn check_cleartext(&self, url: &str) -> RpcResult<()> {
        if self.authorization.is_none() || self.token_file.is_insecure {
            return Ok(());
        }
        CleartextGuard::new(url).check_secret(&Call::new("", ""))
    }

    /// Sends a GET request, with the certificates and the token if there are any. `time` is its timeout.
    pub(super) async fn get(&self, url: &str, time: Duration) -> reqwest::Result<reqwest::Response> {
        let client = match self.chosen() {
            Some(http) => http.clone(),
            None => http_client_builder().build()?,
        };
        let mut request = client.get(url).timeout(time);
        if let Some(token) = &self.authorization {
            request = request.header(AUTHORIZATION, token.clone());
        }
        request.send().await
    }
}

impl Args for HttpClient {
    fn augment_args(command: Command) -> Command {
        #[cfg(feature = "tls")]
        let command = CertificateFiles::augment_args(command);
        ProxyUrl::augment_args(TokenFile::augment_args(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for HttpClient {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let unusable = |error: String| clap::Error::raw(clap::error::ErrorKind::ValueValidation, format!("{error}\n"));
        let proxy = ProxyUrl::from_arg_matches(matches)?;
        #[cfg(feature = "tls")]
        let http = {
            // `false`: only a server can require certificates of its callers.
            let tls = CertificateFiles::from_arg_matches(matches)?.open(false);
            let tls = tls.map_err(|error| unusable(error.to_string()))?;
            let settings = || tls.as_ref().map_or_else(http_client_builder, |tls| tls.client_settings(None));
            Self { proxied: proxy.client(settings).map_err(unusable)?, ..Self::with(tls.as_ref()) }
        };
        #[cfg(not(feature = "tls"))]
        let http = Self { proxied: proxy.client(http_client_builder).map_err(unusable)?, ..Self::default() };
        let token_file = TokenFile::from_arg_matches(matches)?;
        let authorization = token_file.header().map_err(unusable)?;
        Ok(Self { authorization, token_file, ..http })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
