//! The metrics of the binary itself: its version, its dropped log lines, its certificates and its tokens.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use traitwire::prometheus_client::metrics::info::Info;
use traitwire::prometheus_client::registry::{Registry, Unit};
use traitwire::{Reading, Tls};

use super::tokens::TokenStatus;

pub(super) fn register(registry: &mut Registry, tls: Option<Tls>, tokens: Option<Arc<TokenStatus>>) {
    let version = Info::new([("version", crate::cli::application().version)]);
    registry.register("traitwire_build", "The version of the binary", version);
    let dropped = Reading::counter(|| crate::cli::logging::dropped_lines() as f64);
    registry.register("traitwire_log_lines_dropped", "Log lines that standard error did not take in time", dropped);
    if let Some(tls) = tls {
        register_certificates(registry, tls);
    }
    if let Some(tokens) = tokens {
        register_tokens(registry, tokens);
    }
}

fn register_certificates(registry: &mut Registry, tls: Tls) {
    let mut register_expiry = |name: &str, help: &str, read: fn(&Tls) -> Option<SystemTime>| {
        let tls = tls.clone();
        let seconds = move || {
            let since_1970 = read(&tls).and_then(|time| time.duration_since(UNIX_EPOCH).ok());
            since_1970.map_or(f64::INFINITY, |time| time.as_secs_f64())
        };
        registry.register_with_unit(name, help, Unit::Seconds, Reading::gauge(seconds));
    };
    let help = "When the certificate of this node expires, in seconds since 1970";
    register_expiry("traitwire_certificate_expiry_time", help, Tls::expires);
    let help = "When the first of the accepted CAs expires, in seconds since 1970";
    register_expiry("traitwire_authority_expiry_time", help, Tls::authorities_expire);

    let has_failed = Reading::gauge(move || f64::from(tls.reload_error().is_some()));
    let help = "Whether the node uses older certificates than its files have";
    registry.register("traitwire_certificates_reload_failed", help, has_failed);
}

fn register_tokens(registry: &mut Registry, tokens: Arc<TokenStatus>) {
    let counted = Arc::clone(&tokens);
    let old_calls = Reading::counter(move || counted.old_token_calls() as f64);
    registry.register("traitwire_old_token_calls", "Calls with a token that a rotation has replaced", old_calls);

    let has_failed = Reading::gauge(move || f64::from(tokens.reload_error().is_some()));
    registry.register(
        "traitwire_tokens_reload_failed",
        "Whether the node uses older tokens than its file has",
        has_failed,
    );
}
