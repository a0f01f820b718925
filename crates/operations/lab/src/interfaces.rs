//! A server's network interfaces: parsing of `--nic`, address assignment, and configuration at boot.

use std::fmt::Write as _;
use std::io::Write as _;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::process::{Command, Stdio};

use uuid::Uuid;

use crate::addresses::{self, Allocated};
use crate::error::{Context, Error, Result};
use crate::networks;
use crate::state::{Network, Nic, PUBLIC, Records, SERVICE, Server};

/// The maximum number of `--nic` options.
const NICS_MAX: usize = 8;

/// The network options of `nova boot`.
#[derive(Clone, Copy, Debug)]
pub struct NicOptions<'a> {
    /// `net-id=ID[,v4-fixed-ip=A][,v6-fixed-ip=A]`, in the order of the interfaces.
    pub nics: &'a [String],
    /// Leave out the interface on the network `public`.
    pub no_public: bool,
    /// Leave out the interface on the network `private`.
    pub no_service_net: bool,
}

/// A parsed `--nic` option.
#[derive(Debug, Eq, PartialEq)]
struct NicSpec<'a> {
    network: &'a str,
    v4: Option<Ipv4Addr>,
    v6: Option<Ipv6Addr>,
}

fn parse_nic(nic: &str) -> Result<NicSpec<'_>> {
    let message = |what: &str| Error::refused(format!("boot: --nic {nic}: {what}"));
    let mut network = None;
    let mut v4 = None;
    let mut v6 = None;
    for part in nic.split(',') {
        match part.split_once('=') {
            Some(("net-id", id)) => network = Some(id),
            Some(("v4-fixed-ip", text)) => {
                v4 = Some(text.parse().map_err(|_| message(&format!("{text:?} is not an IPv4 address")))?);
            }
            Some(("v6-fixed-ip", text)) => {
                v6 = Some(text.parse().map_err(|_| message(&format!("{text:?} is not an IPv6 address")))?);
            }
            _ => return Err(message("write it as net-id=ID[,v4-fixed-ip=ADDRESS][,v6-fixed-ip=ADDRESS]")),
        }
    }
    let network = network.ok_or_else(|| message("net-id=ID is missing; it selects the network"))?;
    Ok(NicSpec { network, v4, v6 })
}

/// Plans a new server's interfaces: `public` and `private` unless omitted, then one for each `--nic`. Two may
/// share a network. Adds missing built-in networks to `records`.
pub fn plan(records: &mut Records, server: &str, options: &NicOptions<'_>) -> Result<Vec<Nic>> {
    if options.nics.len() > NICS_MAX {
        return Err(Error::refused(format!(
            "boot: {} interfaces exceed the limit of {NICS_MAX}",
            options.nics.len()
        )));
    }
    let specs = options.nics.iter().map(|nic| parse_nic(nic)).collect::<Result<Vec<_>>>()?;
    for network in networks::built_in() {
        let left_out = match network.id {
            PUBLIC => options.no_public,
            _ => options.no_service_net,
        };
        if !left_out && records.network_by_id(network.id).is_none() {
            records.networks.push(network);
        }
    }
    let mut nics: Vec<Nic> = Vec::new();
    let mut add = |network: &Network, v4, v6| -> Result<()> {
        let taken = Allocated { servers: &records.servers, nics: &nics, server };
        let address = addresses::allocate_v4(&taken, network, v4)?;
        let address_v6 = addresses::allocate_v6(&taken, network, address, v6)?;
        nics.push(Nic { network: network.id, address, address_v6, unplugged: false });
        Ok(())
    };
    for (id, left_out) in [(PUBLIC, options.no_public), (SERVICE, options.no_service_net)] {
        if let Some(network) = records.network_by_id(id)
            && !left_out
        {
            add(network, None, None)?;
        }
    }
    for NicSpec { network, v4, v6 } in specs {
        add(records.network("boot: --nic", network)?, v4, v6)?;
    }
    Ok(nics)
}

/// Formats a server's addresses for `nova list`: `drbd0=172.16.16.4; public=203.0.113.4, 2001:db8:4800::4`.
/// Tenant networks come first, as in the tutorial.
pub fn listing(records: &Records, server: &Server) -> String {
    let mut networks: Vec<Uuid> = Vec::new();
    for nic in &server.nics {
        if !networks.contains(&nic.network) {
            networks.push(nic.network);
        }
    }
    // The sort is stable, so tenant networks stay in interface order.
    networks.sort_by_key(|&id| match id {
        PUBLIC => 1,
        SERVICE => 2,
        _ => 0,
    });
    let texts: Vec<String> = networks
        .iter()
        .map(|&id| {
            let on_it = server.nics.iter().filter(|nic| nic.network == id);
            let addresses: Vec<String> = on_it
                .flat_map(|nic| [Some(nic.address.to_string()), nic.address_v6.map(|v6| v6.to_string())])
                .flatten()
                .collect();
            let label = records.network_by_id(id).map_or("?", |network| &network.label);
            format!("{label}={}", addresses.join(", "))
        })
        .collect();
    texts.join("; ")
}

/// Assigns addresses and brings all interfaces up. Runs in the server's process 1.
pub fn set_up(records: &Records, server: &Server) -> Result<()> {
    let mut ip = Command::new("ip")
        .args(["-batch", "-"])
        .stdin(Stdio::piped())
        .spawn()
        .context(|| "run ip in the server".into())?;
    if let Some(mut stdin) = ip.stdin.take() {
        stdin.write_all(script(records, server).as_bytes()).context(|| "send commands to ip".into())?;
    }
    let status = ip.wait().context(|| "wait for ip".into())?;
    if status.success() { Ok(()) } else { Err(Error::refused("ip could not set the server's addresses")) }
}

fn script(records: &Records, server: &Server) -> String {
    let mut script = String::from("link set lo up\n");
    for (index, nic) in server.nics.iter().enumerate() {
        let network = records.network_by_id(nic.network);
        let prefix = network.map_or(32, |network| network.cidr.prefix_len());
        let _ = writeln!(script, "addr add {}/{prefix} brd + dev eth{index}", nic.address);
        if let Some(v6) = nic.address_v6 {
            let prefix = network.and_then(|network| network.cidr_v6).map_or(128, |cidr| cidr.prefix_len());
            // Skip duplicate address detection: the address is unique, and programs must be able to bind it
            // at once.
            let _ = writeln!(script, "addr add {v6}/{prefix} dev eth{index} nodad");
        }
        let _ = writeln!(script, "link set eth{index} up");
    }
    script
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::{NicOptions, listing, parse_nic, plan, script};
    use crate::state::{Network, Records, Server};

    fn records() -> Records {
        let mut records = Records::default();
        records.networks.push(Network {
            id: Uuid::new_v4(),
            label: "drbd0".into(),
            cidr: "172.16.16.0/24".parse().expect("a network"),
            cidr_v6: None,
        });
        records
    }

    fn server(records: &mut Records, name: &str, options: &NicOptions<'_>) -> Server {
        let nics = plan(records, name, options).expect("valid options");
        let id = Uuid::new_v4();
        Server {
            id,
            name: name.into(),
            image: id,
            flavor: 2,
            init: crate::state::Init::Tiny,
            nics,
            no_limits: false,
            inject: vec![],
        }
    }

    #[test]
    fn interfaces_are_the_tutorials() {
        let mut records = records();
        let nics = ["net-id=drbd0".to_owned()];
        let server = server(
            &mut records,
            "drbd0",
            &NicOptions { nics: &nics, no_public: false, no_service_net: false },
        );
        assert_eq!(
            listing(&records, &server),
            "drbd0=172.16.16.4; public=203.0.113.4, 2001:db8:4800::4; private=10.181.144.4"
        );
        let expected = "link set lo up\n\
            addr add 203.0.113.4/24 brd + dev eth0\n\
            addr add 2001:db8:4800::4/64 dev eth0 nodad\n\
            link set eth0 up\n\
            addr add 10.181.144.4/20 brd + dev eth1\n\
            link set eth1 up\n\
            addr add 172.16.16.4/24 brd + dev eth2\n\
            link set eth2 up\n";
        assert_eq!(script(&records, &server), expected);
    }

    #[test]
    fn omitted_networks_are_not_created() {
        let mut records = records();
        let nics = ["net-id=drbd0".to_owned(), "net-id=drbd0".to_owned()];
        let server =
            server(&mut records, "x", &NicOptions { nics: &nics, no_public: true, no_service_net: true });
        assert_eq!(listing(&records, &server), "drbd0=172.16.16.2, 172.16.16.3");
        assert_eq!(records.networks.len(), 1);
    }

    #[test]
    fn an_invalid_nic_option_is_explained() {
        for (nic, expected) in [
            ("drbd0", "net-id=ID["),
            ("v4-fixed-ip=10.0.0.2", "net-id=ID is missing"),
            ("net-id=drbd0,v4-fixed-ip=10.0.0", "not an IPv4 address"),
            ("net-id=drbd0,v6-fixed-ip=10.0.0.2", "not an IPv6 address"),
        ] {
            let message = parse_nic(nic).expect_err(nic).to_string();
            assert!(message.contains(expected), "{nic}: {message}");
        }
    }
}
