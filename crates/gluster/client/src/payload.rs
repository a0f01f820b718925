//! The data that follows a request.

use std::sync::{Arc, OnceLock};

/// The data of one or more calls. However many connections have to queue it, it is copied only once.
#[derive(Debug, Default)]
pub struct Payload<'a> {
    bytes: &'a [u8],
    copy: OnceLock<Arc<[u8]>>,
}

impl<'a> Payload<'a> {
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, copy: OnceLock::new() }
    }

    pub const fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The bytes in a buffer that can outlive the call.
    pub fn share(&self) -> Arc<[u8]> {
        Arc::clone(self.copy.get_or_init(|| self.bytes.into()))
    }
}
