//! Validates volume names.

use crate::session::Failure;

/// Words that cannot be volume names, because they have a meaning in commands or volfiles.
const RESERVED: [&str; 14] = [
    "volume",
    "type",
    "help",
    "subvolumes",
    "option",
    "end-volume",
    "all",
    "volume_not_in_ring",
    "description",
    "force",
    "snap-max-hard-limit",
    "snap-max-soft-limit",
    "auto-delete",
    "activate-on-create",
];

/// Upstream's `GD_VOLUME_NAME_MAX`.
const LENGTH_MAX: usize = 256;

/// Validates the name of a new volume.
///
/// # Errors
/// A usage error with upstream's explanation.
pub fn check(name: &str) -> Result<(), Failure> {
    let refused = |reason: String| Err(Failure::Usage(reason));
    if RESERVED.contains(&name) {
        return refused(format!("\"{name}\" cannot be the name of a volume."));
    }
    if name.len() > LENGTH_MAX {
        return refused(format!("Volume name exceeds {LENGTH_MAX} characters."));
    }
    if name.starts_with('-') || name.contains('/') || name.is_empty() {
        return refused(String::new());
    }
    match name.chars().find(|c| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '-')) {
        None => Ok(()),
        Some(c) => refused(format!(
            "Volume name should not contain \"{c}\" character.\nVolume names can onlycontain alphanumeric, '-' and '_' characters."
        )),
    }
}
