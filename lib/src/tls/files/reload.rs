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
/// How often the same files that cannot be used are reported.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(60);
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
    let failure_log = LogThrottle::new(FAILURE_LOG_INTERVAL);
    // What the files contained last, whether or not it could be used. `None` if they could not be read.
    let mut last_read = Some(in_use.clone());
    loop {
        std::thread::sleep(CHECK_INTERVAL);
        let Some(shared) = shared.upgrade() else { return };
        let read = Contents::read(&shared.files);
        let has_changed = read.as_ref().ok() != last_read.as_ref();
        last_read = read.as_ref().ok().cloned();
        let failure = refresh(&shared, read, &mut in_use).err();
        if let Some(failure) = &failure
            && (failure_log.permit().is_some() || has_changed)
        {
            tracing::error!("the files for TLS cannot be reloaded, so the old ones stay in use: {failure}");
        }
        *shared.reload_error.write() = failure;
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

/// Makes the certificates in use those of the files, or says why they are not. Files that fail are tried each time,
/// because a certificate may become valid later.
fn refresh(shared: &Shared, read: Result<Contents, TlsError>, in_use: &mut Contents) -> Result<(), String> {
    // The contents in use are loaded once more for each CA that expires, so that it is no longer trusted. The files
    // themselves may be unreadable or unusable just then.
    let has_expired_authority = shared.current.read().trusted_until.is_some_and(|end| end < UnixTime::now());
    let without_expired = if has_expired_authority { reload(shared, in_use) } else { Ok(()) };
    let contents = read.map_err(|error| error.to_string())?;
    if contents == *in_use {
        return without_expired;
    }
    reload(shared, &contents)?;
    *in_use = contents;
    Ok(())
}

/// Takes contents into use, or says why the old ones stay.
fn reload(shared: &Shared, contents: &Contents) -> Result<(), String> {
    let new = load(shared, contents).map_err(|error| error.to_string())?;
    if !has_same_owner(&shared.current.read().uris(), &new.uris()) {
        return Err("the new certificate names another identity".to_owned());
    }
    let authorities = new.authority_count;
    let revoked = new.revoked_count;
    *shared.current.write() = Arc::new(new);
    tracing::info!(authorities, revoked, "the files for TLS have changed, and are in use");
    Ok(())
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
