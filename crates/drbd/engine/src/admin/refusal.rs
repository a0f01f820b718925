//! Builds the refusals of administrative commands.

use drbd_api::admin::Refusal;

/// Builds a refusal with an error code and no detail text.
pub fn refused(code: i32) -> Refusal {
    Refusal { code, detail: String::new() }
}

/// Builds the failure of a request for a resync or verify that the peer may have begun to carry out.
pub fn unknown_on_peer(code: i32) -> Refusal {
    let detail = "the state changed after the peer was asked, so the outcome on the peer is unknown; \
                  run `drbdadm status` there";
    Refusal { code, detail: detail.to_owned() }
}
