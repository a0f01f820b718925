//! Parses the brick list and the replica options of a command: `replica 3 arbiter 1 HOST:PATH …`.

use gluster_api::BrickSpec;

use crate::dispersal::DisperseOptions;
use crate::session::{Cli, Failure, usage_error};

/// Parses HOST:PATH and normalizes the path. Returns `None` unless the path is absolute and free of `..`.
pub fn parse_brick(word: &str) -> Option<BrickSpec> {
    let (host, path) = word.rsplit_once(':')?;
    if host.is_empty() || !path.starts_with('/') {
        return None;
    }
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty() && *part != ".").collect();
    (!parts.contains(&".."))
        .then(|| BrickSpec { host: host.to_owned(), path: format!("/{}", parts.join("/")) })
}

/// Parses one brick argument.
///
/// # Errors
/// If it is not a valid HOST:PATH.
pub fn require_brick(word: &str) -> Result<BrickSpec, Failure> {
    let refused =
        || Failure::Usage(format!("wrong brick type: {word}, use <HOSTNAME>:<export-dir-abs-path>"));
    parse_brick(word).ok_or_else(refused)
}

/// Parses the bricks of `volume create` or `add-brick`.
///
/// # Errors
/// If the list is empty, or a brick is invalid, repeated or on a loopback host.
pub fn parse_bricks(words: &[&str]) -> Result<Vec<BrickSpec>, Failure> {
    let mut bricks: Vec<BrickSpec> = Vec::new();
    for word in words {
        let refused = |reason: String| Err(Failure::Usage(reason));
        let Some(spec) = parse_brick(word) else {
            return refused(format!("Wrong brick type: {word}, use <HOSTNAME>:<export-dir-abs-path>"));
        };
        if spec.host == "localhost" || spec.host == "127.0.0.1" || spec.host.starts_with("0.") {
            return refused(
                "Please provide a valid hostname/ip other than localhost, 127.0.0.1 or loopback address (0.0.0.0 to \
                 0.255.255.255)."
                    .into(),
            );
        }
        if bricks.contains(&spec) {
            return refused(format!("Found duplicate exports {word}"));
        }
        bricks.push(spec);
    }
    if bricks.is_empty() {
        return Err(Failure::Usage("No bricks specified".into()));
    }
    Ok(bricks)
}

/// The options, such as `replica 3 arbiter 1`, that precede the brick list in a `gluster volume` command.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ReplicaOptions {
    /// The replica count that follows the keyword `replica` in the command, including the arbiter.
    pub replicas: Option<u32>,
    /// `arbiter 1` was given.
    pub has_arbiter: bool,
    /// `thin-arbiter 1` was given.
    pub has_thin_arbiter: bool,
    /// The counts of a dispersed volume, if one of their keywords was given.
    pub disperse: Option<DisperseOptions>,
}

/// Parses `replica N [arbiter 1|thin-arbiter 1]`, the counts of a dispersed volume and `transport tcp` in any order, and returns the remaining words.
///
/// # Errors
/// If an option is invalid, repeated or unsupported.
pub fn parse_replica_options<'a>(
    mut words: &'a [&'a str],
) -> Result<(ReplicaOptions, &'a [&'a str]), Failure> {
    const MIXED: &str = "replicated-dispersed volume is not supported";
    let refused = |text: &str| Err(Failure::Usage(text.to_owned()));
    let mut copies = ReplicaOptions::default();
    let mut has_transport = false;
    loop {
        match words {
            ["replica", ..] if copies.disperse.is_some() => return refused(MIXED),
            ["replica", count, rest @ ..] => {
                if copies.replicas.is_some() {
                    return refused("replica option given twice");
                }
                let count = count.parse().unwrap_or(0);
                if count < 2 {
                    return refused("replica count should be greater than 1");
                }
                copies.replicas = Some(count);
                words = rest;
                if let ["arbiter", arbiters, rest @ ..] = words {
                    if *arbiters != "1" || count > 3 {
                        return refused(
                            "For arbiter configuration, replica count must be 2 and arbiter count must be 1. The 3rd brick of the \
                             replica will be the arbiter",
                        );
                    }
                    copies.replicas = Some(3);
                    copies.has_arbiter = true;
                    words = rest;
                } else if let ["thin-arbiter", arbiters, rest @ ..] = words {
                    if *arbiters != "1" || count != 2 {
                        return refused(
                            "For thin-arbiter configuration, replica count must be 2 and thin-arbiter count must be 1. The 3rd \
                             brick of the replica will be the thin-arbiter brick",
                        );
                    }
                    copies.has_thin_arbiter = true;
                    words = rest;
                }
            }
            ["transport", kind, rest @ ..] => {
                if has_transport {
                    return refused("'transport' option given more than one time");
                }
                if kind.contains("rdma") {
                    return refused("transport: bricks are served over tcp only");
                }
                if !kind.eq_ignore_ascii_case("tcp") {
                    return refused("");
                }
                has_transport = true;
                words = rest;
            }
            ["arbiter", ..] => return refused("arbiter option must be preceded by replica option."),
            [keyword @ ("disperse" | "disperse-data" | "redundancy"), rest @ ..] => {
                if copies.replicas.is_some() {
                    return refused(MIXED);
                }
                words = copies.disperse.get_or_insert_default().read(keyword, rest)?;
            }
            ["thin-arbiter", ..] => {
                return refused("thin-arbiter option must be preceded by replica option.");
            }
            [] | ["replica" | "transport"] => return refused(""),
            _ => return Ok((copies, words)),
        }
    }
}

/// Asks for confirmation of `replica 2`, which is prone to split brain, unless the command ends in `force`.
///
/// # Errors
/// If the user declines.
pub fn confirm_replica_2(gluster: &Cli, replicas: Option<u32>, words: &[&str]) -> Result<(), Failure> {
    if replicas != Some(2) || words.last() == Some(&"force") {
        return Ok(());
    }
    let confirmed = gluster.confirm(
        "Replica 2 volumes are prone to split-brain. Use Arbiter or Replica 3 to avoid this. See: \
         http://docs.gluster.org/en/latest/Administrator-Guide/Split-brain-and-ways-to-deal-with-it/.\nDo you still want to \
         continue?\n",
    );
    confirmed.map_err(|_| usage_error())
}

#[cfg(test)]
mod tests {
    use super::{ReplicaOptions, parse_brick, parse_replica_options};

    #[test]
    fn brick_paths_are_normalized() {
        let path = |word: &str| parse_brick(word).map(|spec| spec.path);
        assert_eq!(path("host:/exports//a/./b/").as_deref(), Some("/exports/a/b"));
        assert_eq!((path("host:relative"), path("/only/a/path"), path("host:/a/../b")), (None, None, None));
    }

    #[test]
    fn replica_options_are_parsed() {
        let (read, rest) =
            parse_replica_options(&["replica", "2", "transport", "tcp", "a:/b"]).expect("copies");
        assert_eq!(
            (read, rest),
            (ReplicaOptions { replicas: Some(2), ..ReplicaOptions::default() }, &["a:/b"][..])
        );
        let (read, _) = parse_replica_options(&["replica", "2", "arbiter", "1", "a:/b"]).expect("copies");
        assert_eq!(
            read,
            ReplicaOptions { replicas: Some(3), has_arbiter: true, ..ReplicaOptions::default() }
        );
        assert!(parse_replica_options(&["replica", "1", "a:/b"]).is_err());
        assert!(parse_replica_options(&["arbiter", "1", "a:/b"]).is_err());
    }
}
