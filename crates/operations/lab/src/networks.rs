//! The `nova network-*` commands, and the two built-in networks.

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::fabric;
use crate::layout::Lab;
use crate::state::{Network, NetworkKind, PUBLIC, Records, SERVICE};

/// The longest IPv4 prefix that leaves addresses for two servers.
const PREFIX_LEN_MAX: u8 = 30;

/// The longest IPv6 prefix that leaves addresses for two servers. The first address is the subnet-router
/// anycast address (RFC 4291, 2.6.1).
const PREFIX_LEN_V6_MAX: u8 = 126;

const LABEL_CHARS_MAX: usize = 255;

/// Why a tenant network cannot be created.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
enum NetworkError {
    #[error("{0:?} is not an IPv4 network; write it as 172.16.16.0/24")]
    NotIpv4(String),
    #[error("{0:?} is not an IPv6 network; write it as fd00:16::/64")]
    NotIpv6(String),
    #[error("{0} is an address in a network; the network is {network}", network = .0.trunc())]
    HostBitsSet(IpNet),
    #[error("{cidr} has no room for two servers; the longest prefix is /{prefix_len_max}")]
    TooSmall { cidr: IpNet, prefix_len_max: u8 },
    #[error("{0} is not for servers' interfaces; use 10.0.0.0/8 or 172.16.0.0/12 or parts")]
    ReservedIpv4(Ipv4Net),
    #[error("{0} is not for servers' interfaces; use a part of fd00::/8 or 2000::/3")]
    ReservedIpv6(Ipv6Net),
    #[error("label {0:?}: use 1 to {LABEL_CHARS_MAX} printable characters")]
    InvalidLabel(String),
    #[error("network {label} exists already, with id {id} and {cidr}")]
    LabelInUse { label: String, id: Uuid, cidr: Ipv4Net },
    #[error("network {label} is the cloud's own, with id {id} and {cidr}; choose another label")]
    LabelBuiltIn { label: String, id: Uuid, cidr: Ipv4Net },
    #[error("{new} overlaps {existing} of network {label}")]
    Overlap { new: IpNet, existing: IpNet, label: String },
}

/// Returns the networks `public` and `private`, which are created with the first server that uses them.
/// `public` has documentation addresses (RFC 5737, RFC 3849), and `private` those of the tutorial's service
/// net.
pub fn built_in() -> [Network; 2] {
    let v4 = |a, b, c, d, len| Ipv4Net::new_assert(Ipv4Addr::new(a, b, c, d), len);
    [
        Network {
            id: PUBLIC,
            label: "public".to_owned(),
            cidr: v4(203, 0, 113, 0, 24),
            cidr_v6: Some(Ipv6Net::new_assert(Ipv6Addr::new(0x2001, 0xdb8, 0x4800, 0, 0, 0, 0, 0), 64)),
        },
        Network { id: SERVICE, label: "private".to_owned(), cidr: v4(10, 181, 144, 0, 20), cidr_v6: None },
    ]
}

/// Parses and validates the IPv4 range of a tenant network.
fn parse_v4_network(cidr: &str) -> std::result::Result<Ipv4Net, NetworkError> {
    let Ok(cidr) = cidr.parse::<Ipv4Net>() else {
        return Err(NetworkError::NotIpv4(cidr.to_owned()));
    };
    if cidr.trunc() != cidr {
        return Err(NetworkError::HostBitsSet(cidr.into()));
    }
    if cidr.prefix_len() > PREFIX_LEN_MAX {
        return Err(NetworkError::TooSmall { cidr: cidr.into(), prefix_len_max: PREFIX_LEN_MAX });
    }
    let unfit =
        cidr.network().is_loopback() || cidr.network().is_multicast() || cidr.network().octets()[0] == 0;
    if unfit {
        return Err(NetworkError::ReservedIpv4(cidr));
    }
    Ok(cidr)
}

/// Parses and validates the IPv6 prefix of a tenant network.
fn parse_v6_network(cidr: &str) -> std::result::Result<Ipv6Net, NetworkError> {
    let Ok(cidr) = cidr.parse::<Ipv6Net>() else {
        return Err(NetworkError::NotIpv6(cidr.to_owned()));
    };
    if cidr.trunc() != cidr {
        return Err(NetworkError::HostBitsSet(cidr.into()));
    }
    if cidr.prefix_len() > PREFIX_LEN_V6_MAX {
        return Err(NetworkError::TooSmall { cidr: cidr.into(), prefix_len_max: PREFIX_LEN_V6_MAX });
    }
    let first = cidr.network();
    if first.is_multicast() || first.is_unicast_link_local() || first.segments()[0] == 0 {
        return Err(NetworkError::ReservedIpv6(cidr));
    }
    Ok(cidr)
}

/// Creates a tenant network, with IPv6 if `cidr_v6` is given.
///
/// # Errors
/// A range is invalid, or the label or a range conflicts with another network.
pub fn create(lab: &Lab, label: &str, cidr: &str, cidr_v6: Option<&str>) -> Result<Network> {
    let refused = |error: NetworkError| Error::refused(format!("network-create: {error}"));
    let cidr = parse_v4_network(cidr).map_err(refused)?;
    let cidr_v6 = cidr_v6.map(parse_v6_network).transpose().map_err(refused)?;
    if label.is_empty() || label.chars().count() > LABEL_CHARS_MAX || label.chars().any(char::is_control) {
        return Err(refused(NetworkError::InvalidLabel(label.to_owned())));
    }
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let network = Network { id: Uuid::new_v4(), label: label.to_owned(), cidr, cidr_v6 };
    // The built-in networks reserve their labels and addresses even before they are created.
    let built_in = built_in();
    let others = built_in.iter().chain(records.networks.iter());
    others.into_iter().try_for_each(|other| check_conflict(&network, other)).map_err(refused)?;
    fabric::ensure(lab, &records, [&network].into_iter())?;
    records.networks.push(network.clone());
    records.save(lab, &lock)?;
    Ok(network)
}

/// Fails if two networks have the same label or overlapping addresses.
fn check_conflict(new: &Network, other: &Network) -> std::result::Result<(), NetworkError> {
    let Network { id, label, cidr, cidr_v6 } = other;
    if *label == new.label {
        return Err(match NetworkKind::of(*id) {
            NetworkKind::Tenant => NetworkError::LabelInUse { label: label.clone(), id: *id, cidr: *cidr },
            _ => NetworkError::LabelBuiltIn { label: label.clone(), id: *id, cidr: *cidr },
        });
    }
    if cidr.contains(&new.cidr) || new.cidr.contains(cidr) {
        return Err(NetworkError::Overlap {
            new: new.cidr.into(),
            existing: (*cidr).into(),
            label: label.clone(),
        });
    }
    match (new.cidr_v6, cidr_v6) {
        (Some(new), Some(cidr)) if cidr.contains(&new) || new.contains(cidr) => {
            Err(NetworkError::Overlap { new: new.into(), existing: (*cidr).into(), label: label.clone() })
        }
        _ => Ok(()),
    }
}

/// Deletes a tenant network. Fails while a server is attached to it.
pub fn delete(lab: &Lab, wanted: &str) -> Result<()> {
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let network = records.network("network-delete", wanted)?.clone();
    if NetworkKind::of(network.id) != NetworkKind::Tenant {
        return Err(Error::refused(format!(
            "network-delete: network {} is the cloud's own; `lockstep lab down` removes it with the lab",
            network.label
        )));
    }
    let on_it = |nics: &[crate::state::Nic]| nics.iter().any(|nic| nic.network == network.id);
    if let Some(server) = records.servers.iter().find(|server| on_it(&server.nics)) {
        return Err(Error::refused(format!(
            "network-delete: server {} is on network {}; delete the server first",
            server.name, network.label
        )));
    }
    records.networks.retain(|other| other.id != network.id);
    records.save(lab, &lock)?;
    fabric::remove_bridge(lab, network.id)
}

#[cfg(test)]
mod tests {
    use super::{built_in, check_conflict, parse_v4_network, parse_v6_network};
    use crate::state::{Network, PUBLIC};

    #[test]
    fn invalid_ranges_are_rejected_with_a_hint() {
        for (cidr, expected) in [
            ("172.16.16.0", "not an IPv4 network"),
            ("172.16.16.4/24", "the network is 172.16.16.0/24"),
            ("172.16.16.0/31", "/30"),
            ("127.0.0.0/8", "not for servers"),
            ("224.0.0.0/24", "not for servers"),
            ("fd00::/64", "not an IPv4 network"),
        ] {
            let message = parse_v4_network(cidr).expect_err(cidr).to_string();
            assert!(message.contains(expected), "{cidr}: {message}");
        }
        for (cidr, expected) in [
            ("172.16.16.0/24", "not an IPv6 network"),
            ("fd00::1/64", "the network is fd00::/64"),
            ("fd00::/127", "/126"),
            ("fe80::/64", "not for servers"),
            ("ff02::/64", "not for servers"),
            ("::/64", "not for servers"),
        ] {
            let message = parse_v6_network(cidr).expect_err(cidr).to_string();
            assert!(message.contains(expected), "{cidr}: {message}");
        }
    }

    #[test]
    fn built_in_networks_reserve_labels_and_addresses() {
        let [public, service] = built_in();
        assert_eq!(public.id, PUBLIC);
        assert_eq!(check_conflict(&public, &service), Ok(()));
        let network = |label: &str, v4: &str, v6: &str| Network {
            id: uuid::Uuid::new_v4(),
            label: label.to_owned(),
            cidr: v4.parse().expect("a network"),
            cidr_v6: Some(v6.parse().expect("a network")),
        };
        assert_eq!(check_conflict(&network("drbd0", "172.16.16.0/24", "fd00::/64"), &public), Ok(()));
        for (other, expected) in [
            (network("public", "172.16.16.0/24", "fd00::/64"), "choose another label"),
            (network("drbd0", "203.0.113.128/25", "fd00::/64"), "overlaps 203.0.113.0/24 of network public"),
            (
                network("drbd0", "172.16.16.0/24", "2001:db8::/32"),
                "overlaps 2001:db8:4800::/64 of network public",
            ),
        ] {
            let message = check_conflict(&other, &public).expect_err(expected).to_string();
            assert!(message.contains(expected), "{message}");
        }
    }
}
