//! libstonithd: requests to Pacemaker's fencer.

use std::ffi::{c_char, c_int};
use std::ptr;
use std::time::Duration;

use crate::shared_library::{LoadError, find, open};

/// The functions of the library that need no connection.
pub struct Stonith {
    time: unsafe extern "C" fn(u32, *const c_char, bool) -> i64,
    kick: unsafe extern "C" fn(u32, *const c_char, c_int, bool) -> c_int,
}

impl Stonith {
    pub fn load() -> Result<Self, LoadError> {
        // The sonames of Pacemaker 2 and 3.
        let library = open(c"libstonithd.so.26").or_else(|_| open(c"libstonithd.so.56"))?;
        // SAFETY: the types match crm/stonith-ng.h.
        unsafe {
            Ok(Self { time: find(library, c"stonith_api_time")?, kick: find(library, c"stonith_api_kick")? })
        }
    }

    /// When the node was last fenced, in seconds since 1970, or 0.
    pub fn last_fenced_s(&self, node: u32) -> i64 {
        // SAFETY: the function takes a null name beside a node id.
        unsafe { (self.time)(node, ptr::null(), false) }
    }

    /// Has the node rebooted, and waits for the result. The error is Pacemaker's code.
    pub fn fence(&self, node: u32, timeout: Duration) -> Result<(), c_int> {
        // SAFETY: the function takes a null name beside a node id.
        let code = unsafe { (self.kick)(node, ptr::null(), timeout.as_secs() as c_int, false) };
        if code == 0 { Ok(()) } else { Err(code) }
    }
}
