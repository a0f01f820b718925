//! What volumes may be called.

use crate::conversation::Failure;

/// Words that mean something in a command or in a volfile.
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

/// `GD_VOLUME_NAME_MAX`.
const LENGTH_MAX: usize = 256;

/// Whether a new volume may be called this.
///
/// # Errors
/// If not; with what upstream says before it shows the usage.
pub fn check(name: &str) -> Result<(), Failure> {
    let refused = |why: String| Err(Failure::Misused(why));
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
