//! The thread that takes changed files into use, and warns before certificates expire.

use std::sync::{Arc, Weak};
use std::time::Duration;

use rustls::pki_types::UnixTime;

use super::{Certificates, Contents, Purpose, Shared, TlsError};
use crate::log::LogThrottle;

/// How often the files are read again.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A certificate that expires within this time is reported, at most once in `EXPIRY_LOG_INTERVAL`.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * DAY_SECS);
const EXPIRY_LOG_INTERVAL: Duration = Duration::from_secs(DAY_SECS);
/// How often files that cannot be read are reported.
const UNREADABLE_LOG_INTERVAL: Duration = Duration::from_secs(60);
const DAY_SECS: u64 = 24 * 60 * 60;

/// Whether the URIs of a new certificate name the same identity as those of the old one: the first is the same, and
/// none is missing. More are allowed, because a certificate that several nodes share gains URIs as their cluster grows.
fn has_same_owner(old: &[String], new: &[String]) -> bool {
    old.first() == new.first() && old.iter().all(|uri| new.contains(uri))
}

/// Reads the files every second, takes changes into use, and warns before certificates expire. It blocks its thread,
/// and returns only after the last `Tls` with these files is dropped.
///
/// `in_use` is what the files contained at the start.
pub(super) fn watch(shared: &Weak<Shared>, mut in_use: Contents) {
    let own_log = LogThrottle::new(EXPIRY_LOG_INTERVAL);
    let authority_log = LogThrottle::new(EXPIRY_LOG_INTERVAL);
    let unreadable_log = LogThrottle::new(UNREADABLE_LOG_INTERVAL);
    // What the files contained last, whether or not it could be used.
    let mut last_read = in_use.clone();
    let mut was_readable = true;
    let mut handled_expiry = None;
    loop {
        std::thread::sleep(CHECK_INTERVAL);
        let Some(shared) = shared.upgrade() else { return };
        // The contents in use are loaded once more for each CA that expires, so that it is no longer trusted. The files
        // themselves may be unreadable or unusable just then.
        let passed_expiry = shared.current.read().trusted_until.filter(|end| *end < UnixTime::now());
        if passed_expiry.is_some() && passed_expiry != handled_expiry {
            handled_expiry = passed_expiry;
            reload(&shared, &in_use);
        }
        match Contents::read(&shared.files) {
            Ok(contents) if contents == last_read => was_readable = true,
            Ok(contents) => {
                if reload(&shared, &contents) {
                    in_use = contents.clone();
                }
                last_read = contents;
            }
            // The first failure is not reported as an error: the files may be about to be replaced.
            Err(error) if was_readable => {
                was_readable = false;
                tracing::debug!("the old certificates stay in use: {error}");
            }
            Err(error) => {
                if let Some(suppressed) = unreadable_log.permit() {
                    tracing::error!(suppressed, "the old certificates stay in use until the next start: {error}");
                }
            }
        }
        let Certificates { expires, authorities_expire, .. } = **shared.current.read();
        // `days_left` is `None` while the expiry is far off, and `permit` allows one warning a day.
        if let Some(days) = days_left(expires)
            && own_log.permit().is_some()
        {
            tracing::warn!(days, "the certificate of this process expires soon: replace its file");
        }
        if let Some(days) = days_left(authorities_expire)
            && authority_log.permit().is_some()
        {
            tracing::warn!(days, "a CA expires soon, and with it all certificates that it has signed");
        }
    }
}

/// Takes new contents into use, or logs why the old ones stay. Returns whether they are in use.
fn reload(shared: &Shared, contents: &Contents) -> bool {
    match load(shared, contents) {
        Ok(new) if !has_same_owner(&shared.current.read().uris(), &new.uris()) => {
            tracing::error!("the new certificate names another identity, so the old one stays in use");
            false
        }
        Ok(new) => {
            let authorities = new.authority_count;
            let revoked = new.revoked_count;
            *shared.current.write() = Arc::new(new);
            tracing::info!(authorities, revoked, "the files for TLS have changed, and are in use");
            true
        }
        Err(error) => {
            tracing::error!("the files for TLS have changed, but the old ones stay in use: {error}");
            false
        }
    }
}

/// The whole days until `expires`, or 0 if it has passed. `None` unless less than `EXPIRES_SOON` is left.
fn days_left(expires: Option<UnixTime>) -> Option<u64> {
    let left = expires?.as_secs().saturating_sub(UnixTime::now().as_secs());
    if left < EXPIRES_SOON.as_secs() { Some(left / DAY_SECS) } else { None }
}

/// Parses new contents without taking them into use. For a peer, a changed certificate must be one that the CAs in
/// `contents` accept.
fn load(shared: &Shared, contents: &Contents) -> Result<Certificates, TlsError> {
    let new = Certificates::new(&shared.files, contents)?;
    // An unchanged certificate is not checked. A new revocation list that names it may name other certificates too,
    // so that list must still take effect.
    if shared.purpose == Purpose::Peer && new.chain() != shared.current.read().chain() {
        new.check_own(&shared.files)?;
    }
    Ok(new)
}
