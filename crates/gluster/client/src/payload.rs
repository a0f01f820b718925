//! The data that follows a request.

use std::sync::{Arc, OnceLock};

/// A vector, so that one can be shared without a copy.
pub type SharedBytes = Arc<Vec<u8>>;

/// The data of one or more calls. However many connections have to queue it, it is copied only once.
#[derive(Debug, Default)]
pub struct Payload<'a> {
    bytes: &'a [u8],
    copy: OnceLock<SharedBytes>,
}

impl<'a> Payload<'a> {
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, copy: OnceLock::new() }
    }

    /// Data that is never copied.
    pub fn shared(bytes: &'a SharedBytes) -> Self {
        Self { bytes, copy: Arc::clone(bytes).into() }
    }

    pub const fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The bytes in a buffer that can outlive the call.
    pub fn share(&self) -> SharedBytes {
        Arc::clone(self.copy.get_or_init(|| Arc::new(self.bytes.into())))
    }
}
