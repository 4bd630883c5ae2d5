//! Where a node may listen. The library and the command line share this rule.

use std::net::IpAddr;

use traitwire::cleartext::is_loopback;

/// What keeps other machines from reading and changing everything at a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protection {
    Certificates,
    /// The operator has said `insecure`.
    TrustedNetwork,
    /// Only that they cannot reach it.
    Loopback,
}

/// An address that other machines can reach, of a node that would admit them all.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("other machines can reach {0}, and anybody there could read and change everything")]
pub(crate) struct Exposed(IpAddr);

impl Protection {
    /// That of a node with these certificates, if it has any.
    pub(crate) fn new<C>(certificates: Option<&C>, is_insecure: bool) -> Self {
        match certificates {
            Some(_) => Self::Certificates,
            None if is_insecure => Self::TrustedNetwork,
            None => Self::Loopback,
        }
    }

    /// Checks an address at which the node would listen.
    pub(crate) fn check(self, address: IpAddr) -> Result<(), Exposed> {
        if self == Self::Loopback && !is_loopback(address) { Err(Exposed(address)) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_machines_need_certificates_or_a_trusted_network() {
        for (address, is_local) in [
            ("127.0.0.1", true),
            ("127.9.9.9", true),
            ("::1", true),
            ("::ffff:127.0.0.1", true),
            ("0.0.0.0", false),
            ("::", false),
            ("10.0.0.1", false),
        ] {
            let passes = |certificates: Option<&()>, is_insecure| {
                Protection::new(certificates, is_insecure).check(address.parse().unwrap()).is_ok()
            };
            assert_eq!(passes(None, false), is_local, "{address}");
            assert!(passes(Some(&()), false) && passes(None, true), "{address}");
        }
    }
}
