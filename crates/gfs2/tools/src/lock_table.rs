//! Validates lock table names of the form `CLUSTER:NAME`.

/// Maximum length of the cluster name, before the colon.
const CLUSTER_BYTES_MAX: usize = 32;
/// Maximum length of the file system name, after the colon.
const NAME_BYTES_MAX: usize = 30;

/// The cluster lock protocols that gfs2-utils accepts. `lock_gulm` is obsolete.
const SHARED: [&str; 2] = ["lock_dlm", "lock_gulm"];

/// A mistake in a lock table name, with the message of gfs2-utils.
#[derive(Debug, thiserror::Error)]
pub enum LockTableError {
    #[error("Invalid lock table: invalid character '{0}'")]
    InvalidCharacter(char),
    #[error("Invalid lock table: missing colon")]
    MissingColon,
    #[error("Invalid lock table: cluster name is missing")]
    MissingCluster,
    #[error("Invalid lock table: cluster name is too long")]
    ClusterTooLong,
    #[error("Invalid lock table: contains more than one colon")]
    ExtraColon,
    #[error("Invalid lock table: file system name is missing")]
    MissingName,
    #[error("Invalid lock table: file system name is too long")]
    NameTooLong,
    /// The name does not fit into the superblock.
    #[error("Invalid lock table: too long")]
    TooLong,
}

/// Returns whether the lock protocol `proto` requires a lock table name.
pub fn is_needed(proto: &str) -> bool {
    SHARED.contains(&proto)
}

/// Validates a lock table name.
///
/// # Errors
/// The first mistake, in the order in which gfs2-utils checks.
pub fn check(table: &str) -> Result<(), LockTableError> {
    let is_allowed = |letter: &char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_' | ':');
    if let Some(letter) = table.chars().find(|letter| !is_allowed(letter)) {
        return Err(LockTableError::InvalidCharacter(letter));
    }
    match table.split_once(':') {
        None => Err(LockTableError::MissingColon),
        Some(("", _)) => Err(LockTableError::MissingCluster),
        Some((cluster, _)) if cluster.len() > CLUSTER_BYTES_MAX => Err(LockTableError::ClusterTooLong),
        Some((_, name)) if name.contains(':') => Err(LockTableError::ExtraColon),
        Some((_, "")) => Err(LockTableError::MissingName),
        Some((_, name)) if name.len() > NAME_BYTES_MAX => Err(LockTableError::NameTooLong),
        Some(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn each_invalid_name_has_its_message() {
        let long = |bytes| "x".repeat(bytes);
        for (table, fault) in [
            ("pacemaker:pcmk", None),
            (&*format!("{}:{}", long(32), long(30)), None),
            ("a b:c", Some("invalid character ' '")),
            ("ab", Some("missing colon")),
            (":b", Some("cluster name is missing")),
            ("a:", Some("file system name is missing")),
            ("a:b:c", Some("contains more than one colon")),
            (&format!("{}:b", long(33)), Some("cluster name is too long")),
            (&format!("a:{}", long(31)), Some("file system name is too long")),
        ] {
            let expected = fault.map(|fault| format!("Invalid lock table: {fault}"));
            assert_eq!(check(table).err().map(|why| why.to_string()), expected, "{table}");
        }
    }
}
