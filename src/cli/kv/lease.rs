//! `traitwire lease`.

use std::time::Duration;

use serde_json::json;
use traitwire_kv::lock;

use super::Options;
use super::keys::{failed, write_failed};
use crate::cli::arguments::seconds;
use crate::cli::failure::Failure;
use crate::cli::output::{note, print_line};

/// Grant, renew and revoke leases.
///
/// Keys that were put with a lease disappear when it is revoked, or expires because it is not renewed in time.
///
/// Exit codes: 0 done; 1 the call failed, or there is no such lease; 2 wrong usage; 5 the call may or may not have been
/// applied.
#[derive(clap::Subcommand)]
pub(in crate::cli) enum Lease {
    /// Grant a lease, and print its number for `traitwire kv put --lease`.
    ///
    /// Exit codes: 0 done; 1 the call failed; 2 wrong usage; 5 a lease may have been granted, and then expires.
    Grant {
        /// How long the lease lasts without being renewed, such as 30, 0.5 or 10m.
        #[arg(value_parser = seconds)]
        ttl: Duration,
        #[command(flatten)]
        options: Options,
    },
    /// Renew a lease for its full duration.
    ///
    /// Exit codes: 0 done; 1 the call failed, or there is no such lease; 2 wrong usage; 5 the call may or may not have
    /// been applied.
    Renew {
        /// The number of the lease, from `traitwire lease grant`.
        lease: u64,
        #[command(flatten)]
        options: Options,
    },
    /// Keep renewing a lease until Ctrl-C.
    ///
    /// The lease then expires. If the store does not answer, the command goes on trying for as long as the lease
    /// may last.
    ///
    /// Exit codes: 1 the lease was revoked, or could not be renewed in time; 2 wrong usage.
    KeepAlive {
        /// The number of the lease, from `traitwire lease grant`.
        lease: u64,
        #[command(flatten)]
        options: Options,
    },
    /// Revoke a lease, and remove its keys.
    ///
    /// Exit codes: 0 done; 1 the call failed, or there is no such lease; 2 wrong usage; 5 the call may or may not have
    /// been applied.
    Revoke {
        /// The number of the lease, from `traitwire lease grant`.
        lease: u64,
        #[command(flatten)]
        options: Options,
    },
    /// List all leases.
    ///
    /// Each line has a lease, how long it lasts, how much of that is left, and its number of keys, separated by tabs.
    /// With --json, each line is an object.
    ///
    /// Exit codes: 0 done; 1 the call failed; 2 wrong usage.
    List {
        #[command(flatten)]
        options: Options,
    },
}

impl Lease {
    /// Runs the subcommand, and returns the exit code. The `None` in the calls is the owner of the lease, which the
    /// server sets for callers with limited permissions.
    pub(in crate::cli) async fn run(self) -> Result<u8, Failure> {
        match self {
            Self::Grant { ttl, options } => {
                let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
                let granted = options.kv().stub().grant_lease(ttl_ms, None).await.map_err(write_failed)?;
                if options.json { print_line(json!(granted))? } else { print_line(granted.lease)? }
            }
            Self::Renew { lease, options } => {
                let renewed = options.kv().stub().renew_lease(lease, None).await.map_err(write_failed)?;
                if options.json {
                    print_line(json!(renewed))?;
                } else {
                    note(format_args!("lasts for {:?}", Duration::from_millis(renewed.ttl_ms)));
                }
            }
            Self::KeepAlive { lease, options } => {
                let kept = lock::Lease::keep_alive(options.kv().stub(), lease).await.map_err(failed)?;
                // A background task renews the lease. This wait ends only once the lease may have expired.
                kept.ends_within(Duration::ZERO).await;
                return Err(Failure::new(format_args!("lease {lease} was revoked, or could not be renewed in time")));
            }
            Self::Revoke { lease, options } => {
                let existed = options.kv().stub().revoke_lease(lease, None).await.map_err(write_failed)?;
                if !existed {
                    return Err(Failure::new(format_args!("lease {lease} does not exist, or has ended")));
                }
            }
            Self::List { options } => {
                for info in options.kv().stub().list_leases().await.map_err(failed)? {
                    if options.json {
                        print_line(json!(info))?;
                        continue;
                    }
                    let ttl = Duration::from_millis(info.ttl_ms);
                    let left = Duration::from_millis(info.left_ms);
                    print_line(format_args!("{}\t{ttl:?}\t{left:?}\t{}", info.lease, info.keys))?;
                }
            }
        }
        Ok(0)
    }
}
