//! The syntax tree of a configuration, with source positions.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use conf::{Diagnostic, Sources, Span};

use super::options::{OptionDef, Section};
use super::v9::model::Extensions;

/// A word or quoted string of the configuration, with its position.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Word {
    /// The word as it stands in drbd.conf, with its quotes removed and its escapes resolved.
    pub text: String,
    pub span: Span,
}

/// One option with its value.
#[derive(Clone, Debug)]
pub struct Setting {
    pub option: &'static OptionDef,
    /// The value as written, or `yes` for a flag without a value.
    pub value: String,
    pub span: Span,
    /// Whether the setting comes from DRBD 8.3's `syncer` section.
    pub in_syncer: bool,
}

/// The option sections of a resource or of `common`.
#[derive(Clone, Debug, Default)]
pub struct Sections {
    pub options: Vec<Setting>,
    pub net: Vec<Setting>,
    pub disk: Vec<Setting>,
    /// The options of the `startup` section, except for `become-primary-on` and `stacked-timeouts`.
    pub startup: Vec<Setting>,
    /// The hosts named by `become-primary-on` in the `startup` section, or `both`.
    pub become_primary_on: Vec<Word>,
    /// Whether the `startup` section also applies to stacked resources (`stacked-timeouts`).
    pub stacked_timeouts: bool,
    pub handlers: Vec<Setting>,
    /// Options of `resize` and `create-md`. Always empty in a configuration file.
    pub command_options: Vec<Setting>,
}

impl Sections {
    /// The list that holds the settings of `section`.
    pub fn section_mut(&mut self, section: Section) -> &mut Vec<Setting> {
        match section {
            Section::Net => &mut self.net,
            Section::Disk => &mut self.disk,
            Section::Options => &mut self.options,
            Section::Startup => &mut self.startup,
            Section::Handlers => &mut self.handlers,
            Section::Resize | Section::MetaData => &mut self.command_options,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Global {
    /// Skip the check that this machine has each resource's local address.
    pub disable_ip_verification: bool,
    /// The kernel module's `minor_count`. Only reported by `sh-mod-parms`.
    pub minor_count: Option<u32>,
    /// Refresh interval of the boot dialog in seconds. Accepted and ignored.
    pub dialog_refresh: Option<u32>,
    /// Include the volume number in the by-res symlinks of implicit volumes too.
    pub udev_always_use_vnr: bool,
    /// `yes`, `no` or `ask`. Accepted and ignored.
    pub usage_count: Option<String>,
    /// `cmd-timeout-short`, `cmd-timeout-medium` and `cmd-timeout-long`, in that order.
    pub command_timeouts_s: [Option<u32>; 3],
}

/// Where a volume's meta-data is stored.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum MetaDisk {
    /// The meta-data is stored at the end of the backing device.
    Internal,
    /// The meta-data is stored on a separate device that holds nothing else.
    Flexible(Word),
    /// The meta-data is stored in a numbered 128 MiB slot of a separate device.
    Indexed(Word, u32),
}

/// One volume of a resource. Fields are `None` if their statement is absent.
#[derive(Clone, Debug)]
pub struct Volume {
    pub number: u16,
    /// The volume was defined by `device`, `disk` or `meta-disk` statements outside a `volume` section.
    pub is_implicit: bool,
    pub device: Option<Word>,
    /// The minor number, and where it was specified.
    pub minor: Option<(u32, Span)>,
    /// The backing device, or `none` on a diskless node.
    pub disk: Option<Word>,
    /// Where the meta-data is stored.
    pub meta_disk: Option<MetaDisk>,
    /// The options of the volume's own `disk` section.
    pub disk_options: Vec<Setting>,
    /// What the volume's own section states, as opposed to what it inherits.
    pub stated: Stated,
    /// The position of the volume's number, or of its first statement if it is implicit.
    pub span: Span,
}

/// The kinds of statement that a volume's section has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stated {
    pub device: bool,
    /// A `disk` statement or section.
    pub disk: bool,
    pub meta_disk: bool,
}

impl Volume {
    /// Creates a drbd.conf volume that has no device, disk or meta-data statements yet. `is_implicit` means
    /// that it has no `volume` section of its own.
    pub fn new(number: u16, is_implicit: bool, span: Span) -> Self {
        Self {
            number,
            is_implicit,
            device: None,
            minor: None,
            disk: None,
            meta_disk: None,
            disk_options: Vec::new(),
            stated: Stated::default(),
            span,
        }
    }

    /// Whether the volume has no backing device on this host (`disk none`).
    pub fn is_diskless(&self) -> bool {
        self.disk.as_ref().is_some_and(|disk| disk.text == "none")
    }
}

/// The IP address and port of an `address` or `floating` statement.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Address {
    pub ip: IpAddr,
    /// The IP address and scope exactly as written.
    pub written: String,
    /// The interface of a link-local address (`fe80::1%eth0`).
    pub scope: Option<String>,
    pub port: u16,
    pub span: Span,
}

impl Address {
    /// The address family's keyword: `ipv4` or `ipv6`.
    pub fn family(&self) -> &'static str {
        if self.ip.is_ipv4() { "ipv4" } else { "ipv6" }
    }

    /// Whether the IP address is assigned to this machine, tested by binding a socket to it.
    pub fn is_local(&self) -> bool {
        let mut probe = self.to_socket_addr();
        probe.set_port(0);
        std::net::UdpSocket::bind(probe).is_ok()
    }

    /// Converts to a socket address, resolving the scope to this machine's interface index.
    pub fn to_socket_addr(&self) -> SocketAddr {
        let mut address = SocketAddr::new(self.ip, self.port);
        if let (SocketAddr::V6(v6), Some(scope)) = (&mut address, &self.scope) {
            let number = std::fs::read_to_string(format!("/sys/class/net/{scope}/ifindex"))
                .ok()
                .and_then(|text| text.trim().parse().ok());
            // For an unknown interface the index stays 0, and the kernel rejects the address when it is used.
            v6.set_scope_id(number.unwrap_or(0));
        }
        address
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip {
            IpAddr::V4(_) => write!(f, "{}:{}", self.written, self.port),
            IpAddr::V6(_) => write!(f, "[{}]:{}", self.written, self.port),
        }
    }
}

/// How a host section selects the nodes that it applies to.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum HostSelector {
    /// An `on HOST…` section, which selects its nodes by host name.
    Named,
    /// A `floating ADDRESS` section, which applies to the node that has this address.
    Floating,
    /// `stacked-on-top-of RESOURCE`: the nodes of the lower resource, whose devices become the backing
    /// devices.
    StackedOn(Word),
}

/// One `on`, `floating` or `stacked-on-top-of` section.
#[derive(Clone, Debug)]
pub struct Host {
    /// Whether this is an `on`, a `floating` or a `stacked-on-top-of` section of drbd.conf.
    pub selector: HostSelector,
    /// The host names. A floating section has its address here; a stacked one has the lower resource's hosts.
    pub names: Vec<Word>,
    pub address: Option<Address>,
    /// The address in the host's own section, which a `connection` section may override.
    pub stated_address: Option<Address>,
    /// DRBD 9's `node-id`. The protocol of DRBD 8.4 has no use for it.
    pub node_id: Option<(u32, Span)>,
    /// The host's volumes, sorted by number.
    pub volumes: Vec<Volume>,
    /// The host's own `options` section.
    pub options: Vec<Setting>,
    /// The position of this host section's header, such as `on alice`, in the configuration file.
    pub span: Span,
}

impl Host {
    /// Whether this host section of drbd.conf applies to `node`. A `floating` section applies if its address
    /// is `node` or belongs to this machine; any other if it lists that host name.
    pub fn applies_to(&self, node: &str) -> bool {
        match (&self.selector, &self.address) {
            (HostSelector::Floating, Some(address)) => address.written == node || address.is_local(),
            _ => self.names.iter().any(|name| name.text == node),
        }
    }

    /// Whether this is a `stacked-on-top-of` section.
    pub fn is_stacked(&self) -> bool {
        matches!(self.selector, HostSelector::StackedOn(_))
    }

    /// Whether drbdadm's `--peer WORD` selects this host section of drbd.conf: by host name, or by address if
    /// it is a `floating` section.
    fn is_called(&self, word: &str) -> bool {
        match (&self.selector, &self.address) {
            (HostSelector::Floating, Some(address)) => address.written == word,
            _ => self.names.iter().any(|name| name.text == word),
        }
    }

    /// The host names of this drbd.conf host section, separated by spaces.
    pub fn names_text(&self) -> String {
        self.names.iter().map(|name| name.text.as_str()).collect::<Vec<_>>().join(" ")
    }
}

#[derive(Clone, Debug)]
pub struct Resource {
    pub name: Word,
    /// The option sections that apply to all hosts.
    pub sections: Sections,
    /// The volumes defined for all hosts. They have already been merged into each host's volumes.
    pub volumes: Vec<Volume>,
    /// The host sections, in file order.
    pub hosts: Vec<Host>,
    pub v9: Extensions,
    /// The position of the opening brace, which dumps show as "defined at".
    pub span: Span,
}

impl Resource {
    /// Creates a resource without statements.
    pub fn new(name: Word, span: Span) -> Self {
        let (sections, v9): (Sections, Extensions) = Default::default();
        Self { name, sections, volumes: Vec::new(), hosts: Vec::new(), v9, span }
    }

    /// The host section that applies to `node`, if any.
    pub fn host(&self, node: &str) -> Option<&Host> {
        self.hosts.iter().find(|host| host.applies_to(node))
    }

    /// Whether the resource is stacked on another one on `node`.
    pub fn is_stacked(&self, node: &str) -> bool {
        self.host(node).is_some_and(Host::is_stacked)
    }

    /// The peer's host section: the other of two, or among more the single one that `wanted` names.
    pub fn peer_of(&self, node: &str, wanted: Option<&str>) -> Option<&Host> {
        match &self.hosts[..] {
            [a, b] if a.applies_to(node) => Some(b),
            [a, b] if b.applies_to(node) => Some(a),
            hosts => {
                let others = hosts.iter().filter(|host| !host.applies_to(node));
                let mut named = others.filter(|host| wanted.is_some_and(|wanted| host.is_called(wanted)));
                let found = named.next()?;
                named.next().is_none().then_some(found)
            }
        }
    }
}

/// A parsed configuration, including all files that it includes.
#[derive(Debug)]
pub struct Config {
    /// The text of drbd.conf and the files that it includes, kept for error messages.
    pub sources: Sources,
    pub global: Global,
    /// The `common` section, if there is one.
    pub common: Option<Sections>,
    /// The resources in file order.
    pub resources: Vec<Resource>,
    /// The first statement that only DRBD 9 has. With one, the whole configuration is read as DRBD 9 reads it.
    /// [`lower`](crate::v9::lower) resets it.
    pub version_9: Option<Span>,
    /// Warnings about statements that are valid but probably unintended.
    pub warnings: Vec<Diagnostic>,
}

impl Config {
    /// Looks up a resource by name.
    pub fn resource(&self, name: &str) -> Option<&Resource> {
        self.resources.iter().find(|resource| resource.name.text == name)
    }
}
