//! Validates lock table names of the form `CLUSTER:NAME`.

/// Maximum length of the cluster name, before the colon.
const CLUSTER_BYTES_MAX: usize = 32;
/// Maximum length of the file system name, after the colon.
const NAME_BYTES_MAX: usize = 30;

/// The cluster lock protocols that gfs2-utils accepts. `lock_gulm` is obsolete.
const SHARED: [&str; 2] = ["lock_dlm", "lock_gulm"];

/// Returns whether the lock protocol `proto` requires a lock table name.
pub fn is_needed(proto: &str) -> bool {
    SHARED.contains(&proto)
}

/// Validates a lock table name.
///
/// # Errors
/// The message that gfs2-utils prints for the same mistake.
pub fn check(table: &str) -> Result<(), String> {
    find_fault(table).map_or(Ok(()), |fault| Err(format!("Invalid lock table: {fault}")))
}

fn find_fault(table: &str) -> Option<String> {
    let is_allowed = |letter: &char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_' | ':');
    if let Some(letter) = table.chars().find(|letter| !is_allowed(letter)) {
        return Some(format!("invalid character '{letter}'"));
    }
    let fault = match table.split_once(':') {
        None => "missing colon",
        Some(("", _)) => "cluster name is missing",
        Some((cluster, _)) if cluster.len() > CLUSTER_BYTES_MAX => "cluster name is too long",
        Some((_, name)) if name.contains(':') => "contains more than one colon",
        Some((_, "")) => "file system name is missing",
        Some((_, name)) if name.len() > NAME_BYTES_MAX => "file system name is too long",
        Some(_) => return None,
    };
    Some(fault.to_owned())
}

#[cfg(test)]
mod tests {
    use super::find_fault;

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
            assert_eq!(find_fault(table).as_deref(), fault, "{table}");
        }
    }
}
