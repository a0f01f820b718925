//! Resolves node names to addresses, honouring `totem.ip_version`.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::str::FromStr;

/// Which address family to use when a node name is resolved (`totem.ip_version`).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum IpVersion {
    /// Uses the first address that the resolver returns, of either family.
    #[default]
    Any,
    /// `ipv4`: only IPv4 addresses.
    V4,
    /// `ipv6`: only IPv6 addresses.
    V6,
    /// `ipv4-6`: IPv4 if the name has such an address.
    V4First,
    /// `ipv6-4`: IPv6 if the name has such an address.
    V6First,
}

impl FromStr for IpVersion {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "ipv4" => Ok(Self::V4),
            "ipv6" => Ok(Self::V6),
            "ipv4-6" => Ok(Self::V4First),
            "ipv6-4" => Ok(Self::V6First),
            _ => Err(()),
        }
    }
}

impl IpVersion {
    /// The address of a host name. A literal address is taken as written.
    ///
    /// # Errors
    /// If the name has no address of an allowed family.
    pub fn resolve(self, name: &str, port: u16) -> io::Result<SocketAddr> {
        if let Ok(ip) = name.parse() {
            return Ok(SocketAddr::new(ip, port));
        }
        let found: Vec<SocketAddr> = (name, port).to_socket_addrs()?.collect();
        let message = "the name has no address that ip_version allows";
        self.choose(&found).ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, message))
    }

    fn choose(self, found: &[SocketAddr]) -> Option<SocketAddr> {
        let [v4, v6] = [true, false].map(|is_v4| found.iter().find(|address| address.is_ipv4() == is_v4));
        let chosen = match self {
            Self::Any => found.first(),
            Self::V4 => v4,
            Self::V6 => v6,
            Self::V4First => v4.or(v6),
            Self::V6First => v6.or(v4),
        };
        chosen.copied()
    }
}

#[cfg(test)]
mod tests {
    use super::IpVersion::{Any, V4, V4First, V6, V6First};

    #[test]
    fn the_family_is_chosen_as_configured() {
        let [v6, v4] = ["[2001:db8::1]:1", "192.0.2.1:1"].map(|text| text.parse().unwrap());
        let versions = [Any, V4, V6, V4First, V6First];
        assert_eq!(versions.map(|version| version.choose(&[v6, v4])), [v6, v4, v6, v4, v6].map(Some));
        assert_eq!(
            versions.map(|version| version.choose(&[v4])),
            [Some(v4), Some(v4), None, Some(v4), Some(v4)]
        );
    }
}
