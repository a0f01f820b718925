//! The two servers and the DRBD resource of the tutorial.

use std::fmt::Write;

/// Identifies one of the two DRBD servers of docs/dev/tutorial.md.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Host {
    /// The server `drbd0`.
    First,
    /// The server `drbd1`.
    Second,
}

impl Host {
    pub const ALL: [Self; 2] = [Self::First, Self::Second];

    pub fn name(self) -> &'static str {
        ["drbd0", "drbd1"][self as usize]
    }

    /// The server's IPv4 address on the test network.
    pub fn address(self) -> &'static str {
        ["172.16.16.4", "172.16.16.3"][self as usize]
    }

    /// The server's IPv6 address on the test network.
    pub fn address_v6(self) -> &'static str {
        ["fd00:16::4", "fd00:16::3"][self as usize]
    }

    /// The partition that backs the DRBD device on this server in docs/dev/tutorial.md.
    pub fn disk(self) -> &'static str {
        ["/dev/xvdb1", "/dev/xvdf1"][self as usize]
    }

    /// The other one of the two servers.
    pub fn other(self) -> Self {
        Self::ALL[1 - self as usize]
    }
}

/// The DRBD port of both nodes.
pub const PORT: u16 = 7788;

/// The size of each backing disk.
pub const DISK_BYTES: u64 = 64 << 20;

/// The size of the DRBD device: the backing disk without the internal meta-data.
pub const USABLE_BYTES: u64 = 130_992 * 512;

/// The settings of the resource `r0` that scenarios vary.
#[derive(Clone, Copy, Debug)]
pub struct ResourceConfig {
    /// The replication protocol: A, B or C.
    pub protocol: char,
    /// Additional statements for the `net` section of the DRBD resource's configuration.
    pub net: &'static str,
    /// Additional statements for the `disk` section of the DRBD resource's configuration.
    pub disk: &'static str,
    /// The DRBD resource's `cram-hmac-alg`: the hash algorithm for peer authentication.
    pub digest: &'static str,
    /// The DRBD resource's `shared-secret`, with which the peers authenticate each other.
    pub secret: &'static str,
    /// Connect over IPv6.
    pub ipv6: bool,
    /// The highest protocol version that a Lockstep daemon offers. `None` sets no limit.
    pub protocol_max: Option<u32>,
}

impl ResourceConfig {
    /// The DRBD resource settings that docs/dev/tutorial.md uses.
    pub const TUTORIAL: Self = Self {
        protocol: 'C',
        net: "",
        disk: "",
        digest: "sha1",
        secret: "dupersupersecret",
        ipv6: false,
        protocol_max: None,
    };

    /// The configuration text of the resource `r0`, with resync throttling disabled.
    pub fn resource(&self) -> String {
        let Self { protocol, net, disk, digest, secret, ipv6, .. } = self;
        let mut text = format!(
            "resource r0 {{\n  protocol {protocol};\n\
             \x20 net {{ cram-hmac-alg {digest}; shared-secret \"{secret}\"; ping-int 3; connect-int 1; {net} }}\n\
             \x20 disk {{ c-plan-ahead 0; c-min-rate 0; resync-rate 1G; {disk} }}\n"
        );
        for seat in Host::ALL {
            let address =
                if *ipv6 { format!("ipv6 [{}]", seat.address_v6()) } else { seat.address().to_owned() };
            let _ = writeln!(
                text,
                "  on {} {{ device /dev/drbd0; disk {}; address {address}:{PORT}; meta-disk internal; }}",
                seat.name(),
                seat.disk()
            );
        }
        text + "}\n"
    }
}
