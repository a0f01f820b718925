//! The TLS parameters of which Lockstep supports only some values.

use support::Risk::Unsafe;
use support::Support::{self, Implemented, Unsupported};

use super::class;

const CURVES: [&str; 3] = ["prime256v1", "secp384r1", "X25519"];

/// How far Lockstep supports a TLS parameter with this value, or `None` if all values are alike. `name` is
/// the name in a volfile, without `transport.socket.`.
pub(crate) fn support(name: &str, value: &str) -> Option<Support> {
    match name {
        "ssl-dh-param" => Some(class::DH_PARAMETERS),
        "ssl-ec-curve" if CURVES.contains(&value) => Some(Implemented),
        "ssl-ec-curve" => {
            Some(Unsupported(Unsafe, "the supported curves are prime256v1, secp384r1 and X25519"))
        }
        "ssl-cert-depth" if value.parse::<u32>().is_err() => {
            Some(Unsupported(Unsafe, "the depth of a certificate chain is a number, 0 or more"))
        }
        _ => None,
    }
}

/// Like [`support`], for an option of a volfile or of glusterd.vol.
pub(crate) fn socket_support(name: &str, value: &str) -> Option<Support> {
    support(name.strip_prefix("transport.socket.")?, value)
}
