//! libcmap: the configuration that Corosync runs with, by key.

use std::ffi::{CString, c_char, c_int, c_void};

use super::connection::Connection;
use super::{CorosyncError, checked};
use crate::shared_library::{find, open};

/// `CS_ERR_NOT_EXIST`.
const NO_SUCH_KEY: c_int = 12;

/// The longest value that is read. Node and cluster names are shorter.
const VALUE_BYTES_MAX: usize = 1024;

/// A connection to Corosync's configuration map.
pub struct Cmap {
    get: unsafe extern "C" fn(u64, *const c_char, *mut u8, *mut usize, *mut c_int) -> c_int,
    connection: Connection,
}

impl Cmap {
    pub fn connect() -> Result<Self, CorosyncError> {
        let library: *mut c_void = open(c"libcmap.so.4")?;
        // SAFETY: the types match corosync/cmap.h for this soname, and the out-pointer refers to a live integer.
        unsafe {
            let initialize: unsafe extern "C" fn(*mut u64) -> c_int = find(library, c"cmap_initialize")?;
            let connection = Connection::open(library, "cmap", |handle| initialize(handle))?;
            Ok(Self { get: find(library, c"cmap_get")?, connection })
        }
    }

    fn bytes(&self, key: &str) -> Result<Option<Vec<u8>>, CorosyncError> {
        let key = CString::new(key).expect("keys contain no NUL");
        let mut value: Vec<u8> = vec![0; VALUE_BYTES_MAX];
        let mut len: usize = VALUE_BYTES_MAX;
        let mut kind: c_int = 0;
        // SAFETY: the library writes at most `len` bytes of the value, and then its length and type.
        let code = unsafe {
            (self.get)(self.connection.handle(), key.as_ptr(), value.as_mut_ptr(), &mut len, &mut kind)
        };
        if code == NO_SUCH_KEY {
            return Ok(None);
        }
        value.truncate(len);
        checked("reading the configuration", code).map(|()| Some(value))
    }

    /// The value of a key of type string, if it exists.
    pub fn text(&self, key: &str) -> Result<Option<String>, CorosyncError> {
        Ok(self.bytes(key)?.map(|bytes| String::from_utf8_lossy(&bytes).trim_end_matches('\0').to_owned()))
    }

    /// The value of a key of type u8 or u32, if it exists.
    pub fn number(&self, key: &str) -> Result<Option<u32>, CorosyncError> {
        Ok(self.bytes(key)?.and_then(|bytes| match bytes[..] {
            [byte] => Some(byte.into()),
            _ => bytes.try_into().ok().map(u32::from_ne_bytes),
        }))
    }
}
