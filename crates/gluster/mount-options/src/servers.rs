//! Servers in a mount's source and options. Colons separate them, and are also part of IPv6 addresses.

use std::net::Ipv6Addr;

/// The source of a GlusterFS mount: `SERVER[,SERVER...]:/VOLUME[/SUBDIRECTORY]`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Source<'a> {
    /// Host names or addresses, without brackets; never empty.
    pub servers: Vec<&'a str>,
    pub volume: &'a str,
    /// The directory to mount; empty for the volume's root.
    pub subdirectory: &'a str,
}

impl<'a> Source<'a> {
    /// Parses a GlusterFS mount source of the form `SERVER[,SERVER...]:/VOLUME[/SUBDIRECTORY]`. Returns
    /// `None` if the text has another form, such as a volfile's path.
    pub fn parse(text: &'a str) -> Option<Self> {
        // A subdirectory may have colons too.
        let colon = text[..text.find('/').unwrap_or(text.len())].rfind(':')?;
        let servers: Vec<&str> =
            text[..colon].split(',').filter(|server| !server.is_empty()).map(bare).collect();
        let path = text[colon + 1..].trim_start_matches('/');
        let (volume, subdirectory) = path.split_once('/').unwrap_or((path, ""));
        (!servers.is_empty() && !volume.is_empty()).then_some(Self { servers, volume, subdirectory })
    }

    /// The other meaning of `SERVER:/snaps/SNAPSHOT/VOLUME[/SUBDIRECTORY]`, which takes precedence if the snapshot
    /// exists: the name of the snapshot's volfile, and the subdirectory in it.
    pub fn snapshot(&self) -> Option<(String, &'a str)> {
        let mut parts = self.subdirectory.splitn(3, '/');
        let snapshot = parts.next()?;
        let volume = parts.next()?;
        (self.volume == "snaps" && !snapshot.is_empty() && !volume.is_empty())
            .then(|| (format!("snaps/{snapshot}/{volume}"), parts.next().unwrap_or_default()))
    }
}

fn bare(server: &str) -> &str {
    server.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(server)
}

/// Whether `text` is an IPv6 address. A link-local one may be followed by `%INTERFACE`.
fn is_ipv6(text: &str) -> bool {
    text.split('%').next().is_some_and(|address| address.parse::<Ipv6Addr>().is_ok())
}

/// Parses a list such as `a:10.0.0.2:[fd00::3]`, or a single IPv6 address without brackets. Returns `None` if
/// the text is neither.
pub(super) fn list(text: &str) -> Option<Vec<String>> {
    if is_ipv6(text) {
        return Some(vec![text.to_owned()]);
    }
    let mut is_bracketed = false;
    let separates = |character: char| {
        is_bracketed = character == '[' || is_bracketed && character != ']';
        character == ':' && !is_bracketed
    };
    let parts: Vec<&str> = text.split(separates).collect();
    let is_hexadecimal = |part: &str| part.len() <= 4 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    // The pieces of an IPv6 address would be taken for host names.
    if parts
        .windows(3)
        .any(|three| three[1].is_empty() && is_hexadecimal(three[0]) && is_hexadecimal(three[2]))
    {
        return None;
    }
    let is_valid = |part: &str| !part.contains(['[', ']']) || is_ipv6(bare(part));
    let servers = parts.into_iter().filter(|part| !part.is_empty());
    servers.map(|part| is_valid(part).then(|| bare(part).to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::{Source, list};

    #[test]
    fn sources() {
        for (text, servers, volume, subdirectory) in [
            ("a:/v", &["a"][..], "v", ""),
            ("a,b:v/some/where", &["a", "b"], "v", "some/where"),
            ("a:/v/12:00", &["a"], "v", "12:00"),
            ("fd00::1:/v", &["fd00::1"], "v", ""),
            ("fd00::1:v", &["fd00::1"], "v", ""),
            ("[fd00::1],fe80::2%eth0,c:/v/d", &["fd00::1", "fe80::2%eth0", "c"], "v", "d"),
        ] {
            assert_eq!(Source::parse(text), Some(Source { servers: servers.to_vec(), volume, subdirectory }));
        }
        for text in ["v", "a:", "a:/", ":/v", "/etc/a:b.vol"] {
            assert_eq!(Source::parse(text), None, "{text}");
        }
    }

    #[test]
    fn snapshots() {
        let snapshot = |text| Source::parse(text).unwrap().snapshot();
        assert_eq!(snapshot("a:/snaps/s/v"), Some(("snaps/s/v".to_owned(), "")));
        assert_eq!(snapshot("a:/snaps/s/v/d/e"), Some(("snaps/s/v".to_owned(), "d/e")));
        for text in ["a:/snaps", "a:/snaps/s", "a:/snaps/s/", "a:/v/s/v"] {
            assert_eq!(snapshot(text), None, "{text}");
        }
    }

    #[test]
    fn lists() {
        for (text, servers) in [
            ("b:c", &["b", "c"][..]),
            ("web1::web2:", &["web1", "web2"]),
            ("[fd00::2]:10.0.0.3:[fe80::4%eth0]", &["fd00::2", "10.0.0.3", "fe80::4%eth0"]),
            ("fd00::2", &["fd00::2"]),
        ] {
            assert_eq!(list(text).unwrap(), servers);
        }
        for text in ["fd00::2:fd00::3", "web1:fd00::3", "[fd00::2", "fd00::2]", "[web1]", "[fd00::2]web1"] {
            assert_eq!(list(text), None, "{text}");
        }
    }
}
