//! Fuzzes the FUSE request parser, with an aligned buffer as the kernel would supply.

use block::Buffer;
use fuse::Request;
use fuse::abi::InitFlags;

/// The INIT flags that add optional extensions to requests.
const EXTENDED: InitFlags =
    InitFlags::SETXATTR_EXT.or(InitFlags::SECURITY_CTX).or(InitFlags::CREATE_SUPP_GROUP);

/// Fuzz target: parses the input as one FUSE request, first unchanged and then with the length in its header
/// corrected.
pub fn run(input: &[u8]) {
    let mut bytes = Buffer::copy_of(input);
    let _ = Request::parse(&bytes, EXTENDED);
    if let Some(length) = bytes.get_mut(..4) {
        length.copy_from_slice(&(input.len() as u32).to_ne_bytes());
        let _ = Request::parse(&bytes, EXTENDED);
        let _ = Request::parse(&bytes, InitFlags::default());
    }
}
