//! A string that is hidden from debug output.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The `shared-secret` option. Its `Debug` output hides the value, so that logs and panics cannot leak it.
#[derive(Clone, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// Returns the secret, for computing an HMAC.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "none" } else { "hidden" })
    }
}

#[cfg(test)]
mod tests {
    use crate::admin::NetOptions;

    #[test]
    fn debug_output_hides_the_secret() {
        let options = NetOptions { shared_secret: "dupersupersecret".into(), ..NetOptions::default() };
        let shown = format!("{options:?} {options:#?}");
        assert!(shown.contains("shared_secret: hidden") && !shown.contains("dupersupersecret"), "{shown}");
    }
}
