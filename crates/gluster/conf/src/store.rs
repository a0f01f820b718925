//! The keys and auxiliary files in the working directory of `glusterd`.

mod companions;
mod keys;

pub use companions::{COMPANIONS, Companion};
pub use keys::{FileKind, KeyRow};

/// Encodes a brick path for use in a file name, replacing slashes with dashes.
pub fn path_in_name(path: &str) -> String {
    path.replace('/', "-")
}
