//! The metrics of the binary itself: its version, its dropped log lines, and when its certificates expire.

use std::time::{SystemTime, UNIX_EPOCH};

use traitwire::prometheus_client::metrics::info::Info;
use traitwire::prometheus_client::registry::{Registry, Unit};
use traitwire::{Reading, Tls};

pub(super) fn register(registry: &mut Registry, tls: Option<Tls>) {
    let version = Info::new([("version", crate::cli::application().version)]);
    registry.register("traitwire_build", "The version of the binary", version);
    let dropped = Reading::counter(|| crate::cli::logging::dropped_lines() as f64);
    registry.register("traitwire_log_lines_dropped", "Log lines that standard error did not take in time", dropped);
    let Some(tls) = tls else { return };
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
}
