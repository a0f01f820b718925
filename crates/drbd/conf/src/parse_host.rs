//! Parses host sections, volumes and addresses.

mod checks;

use std::net::IpAddr;

use conf::{Diagnostic, Span, Token};

use super::model::{Address, Host, HostSelector, MetaDisk, Resource, Volume, Word};
use super::options::Section;
use super::parse::{Parser, proxy};

const MINOR_MAX: u32 = (1 << 20) - 1;

const VOLUME_MAX: u32 = 65535;

impl Parser<'_> {
    /// Parses `on HOST… { … }` after its keyword.
    pub(super) fn host(&mut self, resource: &mut Resource, span: Span) -> Result<(), Diagnostic> {
        let names = self.host_names('{')?;
        self.host_section(resource, HostSelector::Named, names, None, span)
    }

    /// Parses `floating ADDRESS { … }` or `floating ADDRESS;` after its keyword.
    pub(super) fn floating(&mut self, resource: &mut Resource, span: Span) -> Result<(), Diagnostic> {
        let address = self.address()?;
        let name = if address.ip.is_ipv6() { format!("ipv6 {address}") } else { address.to_string() };
        let names = vec![Word { text: name, span: address.span }];
        self.host_section(resource, HostSelector::Floating, names, Some(address), span)
    }

    /// Parses `stacked-on-top-of RESOURCE { … }` after its keyword. Its hosts are filled in once all files
    /// are read.
    pub(super) fn stacked(&mut self, resource: &mut Resource, span: Span) -> Result<(), Diagnostic> {
        let lower = self.value("the name of a resource")?;
        let once = self.unique.claim("stacked-on-top-of", &lower.text, lower.span);
        self.report(once);
        self.host_section(resource, HostSelector::StackedOn(lower), Vec::new(), None, span)
    }

    fn host_section(
        &mut self,
        resource: &mut Resource,
        selector: HostSelector,
        names: Vec<Word>,
        address: Option<Address>,
        span: Span,
    ) -> Result<(), Diagnostic> {
        const KNOWN: &[&str] =
            &["device", "disk", "address", "meta-disk", "flexible-meta-disk", "volume", "options", "node-id"];
        for name in &names {
            let key = format!("{}: on {}", resource.name.text, name.text);
            let once = self.unique.claim("host section", &key, name.span);
            self.report(once);
        }
        let span = span.to(names.last().map_or(span, |name| name.span));
        let is_stacked = matches!(selector, HostSelector::StackedOn(_));
        let stated_address = address.clone();
        let mut host = Host {
            selector,
            names,
            address,
            stated_address,
            node_id: None,
            volumes: Vec::new(),
            options: Vec::new(),
            span,
        };
        if host.selector == HostSelector::Floating && self.peek().is(';') {
            self.next();
            resource.hosts.push(host);
            return Ok(());
        }
        self.expect('{')?;
        loop {
            let token = self.keyword()?;
            match self.sources.slice(token.span) {
                "}" => break,
                "volume" => self.volume_section(&mut host.volumes)?,
                "address" if host.selector == HostSelector::Floating => {
                    return Err(Diagnostic::error(
                        "`address` in a floating section",
                        token.span,
                        "the section's header already gives the address",
                    ));
                }
                "disk" | "meta-disk" | "flexible-meta-disk" if is_stacked && !self.peek().is('{') => {
                    return Err(Diagnostic::error(
                        format!("`{}` in a stacked section", self.sources.slice(token.span)),
                        token.span,
                        "its disk is the device of the resource below, with internal meta-data",
                    ));
                }
                "address" => {
                    let address = self.address()?;
                    if let Some(first) = &host.address {
                        self.findings.push(
                            Diagnostic::error("a second address for the same host", address.span, "")
                                .also(first.span, "first given here"),
                        );
                    }
                    (host.address, host.stated_address) = (Some(address.clone()), Some(address));
                    self.expect(';')?;
                }
                "options" => {
                    self.expect('{')?;
                    host.options = self.options_until_brace(Section::Options)?;
                }
                "disk" | "device" | "meta-disk" | "flexible-meta-disk" => {
                    let volume = self.implicit_volume(&mut host.volumes, token.span);
                    self.volume_statement(volume, token)?;
                }
                "proxy" => return Err(proxy(token.span)),
                "node-id" => self.node_id(&resource.name.text, &mut host, token.span)?,
                "skip" => self.inner_skip(token.span)?,
                "alternate-link-address" => {
                    return Err(Diagnostic::error(
                        "`alternate-link-address` is not supported",
                        token.span,
                        "",
                    )
                    .help("remove it: a host section has device, disk, address and meta-disk"));
                }
                _ => return Err(self.unknown(token, "keyword", KNOWN)),
            }
        }
        resource.hosts.push(host);
        Ok(())
    }

    /// Parses `volume N { … }` after its keyword.
    pub(super) fn volume_section(&mut self, volumes: &mut Vec<Volume>) -> Result<(), Diagnostic> {
        const KNOWN: &[&str] = &["device", "disk", "meta-disk", "flexible-meta-disk"];
        let (number, span) = self.integer("volume number", 0, VOLUME_MAX)?;
        let mut volume = Volume::new(number as u16, false, span);
        self.expect('{')?;
        loop {
            let token = self.keyword()?;
            match self.sources.slice(token.span) {
                "}" => break,
                "disk" | "device" | "meta-disk" | "flexible-meta-disk" => {
                    self.volume_statement(&mut volume, token)?;
                }
                "skip" => self.inner_skip(token.span)?,
                _ => return Err(self.unknown(token, "keyword", KNOWN)),
            }
        }
        if let Some(first) = volumes.iter().find(|other| other.number == volume.number) {
            let message = if first.is_implicit {
                "volume sections and statements without one cannot be mixed".to_owned()
            } else {
                format!("volume {} is defined twice", volume.number)
            };
            self.findings.push(Diagnostic::error(message, span, "").also(first.span, "first used here"));
            return Ok(());
        }
        volumes.push(volume);
        volumes.sort_by_key(|volume| volume.number);
        Ok(())
    }

    /// Returns the implicit volume 0, to which statements outside a `volume` section belong.
    pub(super) fn implicit_volume<'v>(&mut self, volumes: &'v mut Vec<Volume>, span: Span) -> &'v mut Volume {
        if let Some(explicit) = volumes.iter().find(|volume| !volume.is_implicit) {
            self.findings.push(
                Diagnostic::error("volume sections and statements without one cannot be mixed", span, "")
                    .also(explicit.span, "a volume section")
                    .help("move the statement into its volume section"),
            );
        }
        if volumes.is_empty() {
            volumes.push(Volume::new(0, true, span));
        }
        &mut volumes[0]
    }

    /// Parses a `device`, `disk`, `meta-disk` or `flexible-meta-disk` statement whose keyword is `token`.
    pub(super) fn volume_statement(&mut self, volume: &mut Volume, token: Token) -> Result<(), Diagnostic> {
        let keyword = self.sources.slice(token.span).to_owned();
        *match keyword.as_str() {
            "disk" => &mut volume.stated.disk,
            "device" => &mut volume.stated.device,
            _ => &mut volume.stated.meta_disk,
        } = true;
        let twice = match keyword.as_str() {
            "disk" if self.peek().is('{') => {
                self.next();
                volume.disk_options = self.options_until_brace(Section::Disk)?;
                return Ok(());
            }
            "disk" => volume.disk.replace(self.value("the path of a device, or `{`")?).is_some(),
            "device" => {
                let was_there = volume.device.is_some() || volume.minor.is_some();
                self.device(volume)?;
                was_there
            }
            _ => {
                let meta_disk = self.meta_disk(keyword == "flexible-meta-disk")?;
                volume.meta_disk.replace(meta_disk).is_some()
            }
        };
        if twice {
            self.findings.push(
                Diagnostic::error(format!("a second `{keyword}` for the same volume"), token.span, "")
                    .help("remove one of the two"),
            );
        }
        self.expect(';')?;
        Ok(())
    }

    fn device(&mut self, volume: &mut Volume) -> Result<(), Diagnostic> {
        if self.accept("minor") {
            volume.minor = Some(self.integer("minor", 0, MINOR_MAX)?);
            return Ok(());
        }
        let mut device = self.value("the path of a device, or `minor`")?;
        if device.text.starts_with("drbd") {
            device.text.insert_str(0, "/dev/");
        }
        let Some(rest) = device.text.strip_prefix("/dev/drbd").map(str::to_owned) else {
            return Err(Diagnostic::error(
                format!("`{}` is not the name of a DRBD device", device.text),
                device.span,
                "",
            )
            .help(
                "the name begins with /dev/drbd: `device /dev/drbd0;` or `device /dev/drbd_NAME minor N;`",
            ));
        };
        let named = rest.parse::<u32>().ok().filter(|&minor| minor <= MINOR_MAX);
        let span = device.span;
        if self.accept("minor") {
            let (minor, minor_span) = self.integer("minor", 0, MINOR_MAX)?;
            if named.is_some_and(|named| named != minor) || (named.is_none() && !rest.starts_with('_')) {
                self.findings.push(
                    Diagnostic::error(
                        format!("device `{}` and minor {minor} contradict each other", device.text),
                        span.to(minor_span),
                        "",
                    )
                    .help(format!(
                        "write `device /dev/drbd{minor};`; a name of your own begins with /dev/drbd_"
                    )),
                );
            }
            volume.minor = Some((minor, minor_span));
        } else if let Some(minor) = named {
            volume.minor = Some((minor, span));
        } else {
            self.findings.push(
                Diagnostic::error(format!("device `{}` has no minor number", device.text), span, "")
                    .help(format!("add it: `device {} minor N;`", device.text)),
            );
        }
        volume.device = Some(device);
        Ok(())
    }

    fn meta_disk(&mut self, is_flexible: bool) -> Result<MetaDisk, Diagnostic> {
        let device = self.value("`internal` or the path of a device")?;
        if device.text == "internal" {
            return Ok(MetaDisk::Internal);
        }
        if is_flexible || !self.peek().is('[') {
            return Ok(MetaDisk::Flexible(device));
        }
        self.next();
        let (index, _) = self.integer("meta-disk index", 0, 65535)?;
        self.expect(']')?;
        Ok(MetaDisk::Indexed(device, index))
    }

    /// Parses `[ipv4] A.B.C.D:PORT` or `ipv6 [ADDRESS]:PORT`, without the semicolon.
    pub(super) fn address(&mut self) -> Result<Address, Diagnostic> {
        const FORM: &str = "write `address 192.0.2.1:7788;` or `address ipv6 [2001:db8::1]:7788;`";
        const OTHER_FAMILIES: [&str; 3] = ["sdp", "ssocks", "sci"];
        let is_other = OTHER_FAMILIES.iter().any(|family| self.peek_is(family));
        if self.peek_is("ipv4") || self.peek_is("ipv6") || is_other && self.tolerates(self.peek().span) {
            self.next();
        }
        let token = self.peek();
        let (text, start) = if token.is('[') {
            let open = self.next().span;
            let inner = self.raw_until(']');
            self.expect(']')?;
            (self.sources.slice(inner).trim().to_owned(), open)
        } else {
            let word = self.value("an IP address")?;
            if OTHER_FAMILIES.contains(&word.text.as_str()) {
                return Err(Diagnostic::error(
                    format!("address family `{}` is not supported", word.text),
                    word.span,
                    "",
                )
                .help(FORM));
            }
            (word.text, word.span)
        };
        let bad = |span: Span, message: String| Diagnostic::error(message, span, "").help(FORM);
        let (plain, scope) = match text.split_once('%') {
            // The scope becomes part of a path under /sys, so it must not contain a slash.
            Some((plain, scope)) if !scope.contains('/') => (plain, Some(scope.to_owned())),
            _ => (text.as_str(), None),
        };
        let span = start.to(self.previous());
        let ip: IpAddr = plain.parse().map_err(|_| bad(span, format!("`{text}` is not an IP address")))?;
        if ip.is_ipv6() != token.is('[') || (scope.is_some() && ip.is_ipv4()) {
            return Err(bad(span, format!("`{text}` does not have the syntax of its address family")));
        }
        if !self.peek().is(':') {
            return Err(bad(span, format!("address `{text}` has no port")));
        }
        self.next();
        let (port, port_span) = self.integer("port", 1, 65535)?;
        Ok(Address { ip, written: text, scope, port: port as u16, span: start.to(port_span) })
    }
}
