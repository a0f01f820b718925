//! Builds the refusals of administrative commands.

use drbd_api::admin::Refusal;

/// Builds a refusal with an error code and no detail text.
pub fn refused(code: i32) -> Refusal {
    Refusal { code, detail: String::new() }
}
