//! Client authentication, by address (`auth/addr`) or by the volume's user name and password or the name in a
//! certificate (`auth/login`), and uid squashing.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use gluster_format::dict::Dict;
use gluster_format::handshake::SUBDIRECTORY_KEY;
use gluster_format::rpc::Caller;
use gluster_rpc::Connection;
use ipnet::IpNet;

/// The access rules from the `protocol/server` options of a brick's volfile.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Access {
    /// `auth.addr.BRICK.allow`: host names, addresses, networks, glob patterns, or
    /// `/DIRECTORY(PATTERN|PATTERN)`. An empty list allows all clients.
    pub allow: Vec<String>,
    /// `auth.addr.BRICK.reject`, which takes precedence over `allow`.
    pub reject: Vec<String>,
    /// The user names in `auth.login.BRICK.allow`, with their passwords.
    pub logins: Vec<(String, String)>,
    /// `auth.login.BRICK.ssl-allow`: glob patterns for the common names of clients that use TLS.
    pub certificate_names: Option<Vec<String>>,
    /// `rpc-auth-allow-insecure off`: authentication by address requires a privileged source port.
    pub needs_privileged_port: bool,
    /// `strict-auth-accept`: only a login is accepted, never an address.
    pub needs_login: bool,
}

/// What a client's connection shows about it.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// `None` on a Unix socket.
    pub address: Option<SocketAddr>,
    /// The common name in the client's verified certificate. `None` without TLS.
    pub certificate_name: Option<String>,
}

impl Origin {
    pub fn of<S>(connection: &Connection<S>) -> Self {
        Self { address: connection.peer, certificate_name: connection.certificate_name() }
    }
}

impl Access {
    /// Whether the client may use the brick. If it sends credentials, they must be right.
    pub fn admits(&self, origin: &Origin, handshake: &Dict<'_>) -> bool {
        let is_known = |(user, password): (&[u8], &[u8])| {
            let knows = |(name, secret): &(String, String)| {
                name.as_bytes() == user && constant_time_eq(secret.as_bytes(), password)
            };
            self.logins.iter().any(knows)
        };
        let login = self.login(handshake);
        login.is_none_or(is_known) && self.admits_from(origin, login.is_some(), subdirectory(handshake))
    }

    /// The user and password that the client sends, unless the brick has no logins. A thin arbiter has none, but the
    /// clients on a pool's servers send it those of their volume.
    pub fn login<'h>(&self, handshake: &'h Dict<'_>) -> Option<(&'h [u8], &'h [u8])> {
        credentials(handshake).filter(|_| !self.logins.is_empty())
    }

    /// Whether a client may mount `directory`. With TLS it must be on the list of names, if there is one, and then
    /// need not be in `allow`. The address of a client that has logged in does not matter.
    pub fn admits_from(&self, origin: &Origin, has_logged_in: bool, directory: &[u8]) -> bool {
        let is_named = self.lists_name(origin);
        if is_named == Some(false) || has_logged_in {
            return is_named != Some(false);
        }
        if self.needs_privileged_port
            && origin.address.is_some_and(|peer| !capabilities::is_privileged_port(peer.port()))
        {
            return false;
        }
        let address = origin.address.map(|peer| peer.ip().to_canonical());
        let is_in = |entries: &[String]| {
            is_listed(entries.iter().flat_map(|entry| patterns(entry, directory)), address)
        };
        !is_in(&self.reject)
            && (is_named.is_some() || !self.needs_login && (self.allow.is_empty() || is_in(&self.allow)))
    }

    /// Whether `auth.ssl-allow` has the client's name. `None` without that option, or without TLS.
    pub fn lists_name(&self, origin: &Origin) -> Option<bool> {
        let name: Vec<char> = origin.certificate_name.as_ref()?.chars().collect();
        let fits =
            |pattern: &String| conf::include::name_matches(&pattern.chars().collect::<Vec<char>>(), &name);
        Some(self.certificate_names.as_ref()?.iter().any(fits))
    }
}

/// The user name and password in a SETVOLUME, if it has both.
fn credentials<'a>(handshake: &'a Dict<'_>) -> Option<(&'a [u8], &'a [u8])> {
    handshake.text("username").zip(handshake.text("password"))
}

/// The directory that a SETVOLUME asks to mount, `/` by default.
pub fn subdirectory<'a>(handshake: &'a Dict<'_>) -> &'a [u8] {
    handshake.text(SUBDIRECTORY_KEY).unwrap_or(b"/")
}

/// Returns the address patterns in one `auth.addr` list entry that apply to a mount of `directory`. A plain
/// entry applies to all directories; `/DIRECTORY(PATTERN|PATTERN)` applies only to that directory, not to its
/// subdirectories.
fn patterns<'a>(entry: &'a str, directory: &[u8]) -> Vec<&'a str> {
    fn names(path: &[u8]) -> impl Iterator<Item = &[u8]> {
        path.split(|byte| *byte == b'/').filter(|name| !name.is_empty())
    }
    match entry.split_once('(') {
        None => vec![entry],
        Some((path, list)) if names(path.as_bytes()).eq(names(directory)) => {
            list.trim_end_matches(')').split('|').collect()
        }
        Some(_) => Vec::new(),
    }
}

/// Maps callers to the anonymous user.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Squash {
    /// `root-squash`: map uid 0 and gid 0.
    pub root: bool,
    /// `all-squash`: map every uid and gid.
    pub all: bool,
    /// `anonuid` and `anongid`: the ids to map to.
    pub user: (u32, u32),
}

impl Squash {
    /// Whether any user is squashed.
    pub const fn is_on(&self) -> bool {
        self.root || self.all
    }

    /// Returns the squashed credentials, or `None` if squashing is off. Trusted internal clients
    /// (`GF_CLIENT_PID_*`) are exempt.
    pub fn apply<'a>(&self, caller: &Caller<'a>, is_trusted: bool) -> Option<Caller<'a>> {
        /// The special client pids that are exempt from root squashing: those of geo-replication, rebalance,
        /// quota and self-heal processes.
        const EXEMPT: [i32; 5] = [-1, -3, -4, -5, -6];
        if !self.is_on() || is_trusted && EXEMPT.contains(&caller.pid) {
            return None;
        }
        let (user, group) = self.user;
        let other = |id: u32, squashed: u32| if self.all || id == 0 { squashed } else { id };
        let groups = caller.groups.iter().map(|&id| if id == 0 { group } else { id }).collect();
        Some(Caller { uid: other(caller.uid, user), gid: other(caller.gid, group), groups, ..caller.clone() })
    }
}

/// Compares in a time that does not depend on where the contents differ.
fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
}

/// Whether a list matches an address, by the rules of GlusterFS's `auth/addr`, so that a takeover admits the
/// same clients. A `!` negates its pattern and all later ones, but never a host name or a plain address.
fn is_listed<'a>(mut patterns: impl Iterator<Item = &'a str>, address: Option<IpAddr>) -> bool {
    let text: Vec<char> = address.map(|address| address.to_string()).unwrap_or_default().chars().collect();
    let mut is_negated = false;
    patterns.any(|pattern| {
        is_negated |= pattern.starts_with('!');
        let pattern = pattern.strip_prefix('!').unwrap_or(pattern);
        if pattern.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)) {
            let found = (pattern, 0).to_socket_addrs();
            return found.is_ok_and(|mut found| found.any(|host| Some(host.ip().to_canonical()) == address));
        }
        let fits = match pattern.parse::<IpNet>() {
            Ok(network) => address.is_some_and(|address| network.contains(&address)),
            Err(_) => conf::include::name_matches(&pattern.chars().collect::<Vec<char>>(), &text),
        };
        fits != is_negated
    })
}

#[cfg(test)]
mod tests {
    use gluster_format::dict::{Dict, Value};

    use gluster_format::rpc::Caller;

    use super::{Access, Origin, Squash};

    fn at(address: &str) -> Origin {
        Origin {
            address: Some(format!("{address}:1023").parse().expect("an address")),
            certificate_name: None,
        }
    }

    fn login(user: &str, password: &str) -> Dict<'static> {
        Dict::from_iter([(&b"username"[..], Value::text(user)), (&b"password"[..], Value::text(password))])
    }

    #[test]
    fn by_address() {
        let access = Access { allow: vec!["192.168.50.*".into()], ..Access::default() };
        assert!(access.admits(&at("192.168.50.11"), &Dict::default()));
        assert!(!access.admits(&at("192.168.5.11"), &Dict::default()));
        assert!(!access.admits(&at("10.192.168.50"), &Dict::default()));
        assert!(Access::default().admits(&at("10.0.0.1"), &Dict::default()));
        let access = Access { reject: vec!["10.*".into()], ..Access::default() };
        assert!(!access.admits(&at("10.0.0.1"), &Dict::default()));
        assert!(access.admits(&at("11.0.0.1"), &Dict::default()));
    }

    #[test]
    fn every_form_of_a_rule_rejects() {
        let admits = |rule: &str, address: &str| {
            let access = Access { reject: vec![rule.into()], ..Access::default() };
            access.admits_from(&at(address), false, b"/")
        };
        for (rule, rejected, admitted) in [
            ("localhost", "127.0.0.1", "10.0.0.1"),
            ("10.0.0.0/23", "10.0.1.9", "10.0.2.9"),
            ("fd00::/64", "[fd00::7]", "[fd01::7]"),
            ("10.0.0.?", "10.0.0.7", "10.0.0.17"),
            ("10.0.0.[1-3]", "10.0.0.2", "10.0.0.4"),
            ("!10.0.*", "10.1.0.1", "10.0.0.1"),
        ] {
            assert!(!admits(rule, rejected) && admits(rule, admitted), "{rule}");
        }
    }

    #[test]
    fn shared_storage_needs_the_login() {
        let access =
            Access { needs_login: true, logins: vec![("u".into(), "p".into())], ..Access::default() };
        let peer = &at("10.0.0.1");
        assert!(access.admits(peer, &login("u", "p")) && !access.admits(peer, &Dict::default()));
    }

    #[test]
    fn by_directory() {
        let allow = vec!["/(11.*)".into(), "/a(12.*|10.*)".into(), "/b(*)".into()];
        let reject = vec!["/b(10.*)".into()];
        let access = Access { allow, reject, ..Access::default() };
        let admits = |directory: &str| access.admits_from(&at("10.0.0.1"), false, directory.as_bytes());
        assert!(admits("/a"));
        assert!(!["/", "", "/a/..", "/a/below", "/ab", "/b", "//b/"].into_iter().any(admits));
    }

    #[test]
    fn by_login_from_anywhere() {
        let logins = vec![("user".to_owned(), "secret".to_owned())];
        let access = Access { allow: vec!["192.168.50.*".into()], logins, ..Access::default() };
        let elsewhere = &at("192.168.25.3");
        assert!(access.admits(elsewhere, &login("user", "secret")));
        assert!(!access.admits(elsewhere, &login("user", "wrong!")));
        assert!(!access.admits(elsewhere, &login("other", "secret")));
        assert!(!access.admits(elsewhere, &Dict::default()));
    }

    #[test]
    fn by_certificate_name() {
        let named = |name: &str, address| Origin { certificate_name: Some(name.into()), ..at(address) };
        let logins = vec![("u".into(), "p".into())];
        let mut access =
            Access { allow: vec!["10.*".into()], reject: vec!["12.*".into()], logins, ..Access::default() };
        let anonymous = &Dict::default();
        assert!(access.admits(&named("db", "10.0.0.1"), anonymous));
        assert!(!access.admits(&named("web1", "11.0.0.1"), anonymous));
        access.certificate_names = Some(vec!["web*".into()]);
        assert!(access.admits(&named("web1", "11.0.0.1"), anonymous));
        assert!(!access.admits(&named("web1", "12.0.0.1"), anonymous));
        assert!(!access.admits(&named("web1", "10.0.0.1"), &login("u", "wrong")));
        for name in ["db", ""] {
            assert!(!access.admits(&named(name, "10.0.0.1"), anonymous));
            assert!(!access.admits(&named(name, "10.0.0.1"), &login("u", "p")));
        }
        assert!(access.admits(&at("10.0.0.1"), anonymous), "the list applies only with TLS");
    }

    #[test]
    fn root_is_squashed_except_for_trusted_internal_clients() {
        let squash = Squash { root: true, user: (65_534, 65_534), ..Squash::default() };
        let squashed = |uid, pid, is_trusted| {
            let caller = Caller { uid, pid, groups: vec![0, 7], ..Caller::default() };
            squash.apply(&caller, is_trusted).map(|caller| (caller.uid, caller.groups))
        };
        assert_eq!(squashed(0, 100, false), Some((65_534, vec![65_534, 7])));
        assert_eq!(squashed(0, 100, true), Some((65_534, vec![65_534, 7])));
        assert_eq!(squashed(1000, 100, false), Some((1000, vec![65_534, 7])));
        assert_eq!(squashed(0, -6, true), None);
        assert_eq!(
            squashed(0, -6, false),
            Some((65_534, vec![65_534, 7])),
            "an untrusted client can claim any pid"
        );
        assert_eq!(Squash::default().apply(&Caller::default(), false), None);
    }
}
