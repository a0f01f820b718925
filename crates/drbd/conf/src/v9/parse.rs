//! Parses `connection`, `connection-mesh` and `node-id`.

use conf::{Diagnostic, Span, Token};

use super::model::{Connection, ConnectionPath, Endpoint, Mesh, PeerVolume};
use super::options::PEER_DEVICE_OPTIONS;
use crate::model::{Host, Resource, Setting};
use crate::options::Section;
use crate::parse::{Parser, known_text, proxy};

const NODE_ID_MAX: u32 = 31;

impl Parser<'_> {
    /// Records that the configuration is written for DRBD 9.
    pub(crate) fn note_version_9(&mut self, span: Span) {
        self.version_9.get_or_insert(span);
    }

    /// Parses `node-id N;` after its keyword.
    pub(crate) fn node_id(&mut self, resource: &str, host: &mut Host, span: Span) -> Result<(), Diagnostic> {
        self.note_version_9(span);
        let (id, id_span) = self.integer("node-id", 0, NODE_ID_MAX)?;
        let once = match host.node_id.replace((id, span.to(id_span))) {
            Some((_, first)) => Err(Diagnostic::error("a second `node-id` for the same host", span, "")
                .also(first, "first given here")),
            None => self.unique.claim("node-id", &format!("{resource}:{id}"), id_span),
        };
        self.report(once);
        self.expect(';').map(drop)
    }

    /// Parses `connection [NAME] { … }` after its keyword. drbdadm ignores the name too.
    pub(crate) fn connection(&mut self, resource: &mut Resource, span: Span) -> Result<(), Diagnostic> {
        const KNOWN: &[&str] = &["host", "address", "path", "net", "disk", "volume", "skip"];
        self.note_version_9(span);
        if !self.peek().is('{') {
            self.value("`{`")?;
        }
        self.expect('{')?;
        let mut connection =
            Connection { paths: Vec::new(), net: Vec::new(), disk: Vec::new(), volumes: Vec::new(), span };
        loop {
            let token = self.keyword()?;
            match self.sources.slice(token.span) {
                "}" => break,
                "host" | "address" => {
                    let endpoint = self.endpoint(token)?;
                    if !connection.paths.last().is_some_and(|path| path.is_implicit) {
                        let path = ConnectionPath { is_implicit: true, endpoints: Vec::new(), span };
                        connection.paths.push(path);
                    }
                    connection.paths.last_mut().expect("just added").endpoints.extend(endpoint);
                }
                "path" => connection.paths.push(self.path(token.span)?),
                "net" => connection.net.extend(self.net_options()?),
                "disk" => connection.disk.extend(self.peer_device_options()?),
                "volume" => connection.volumes.push(self.peer_volume()?),
                "skip" => self.skip()?,
                _ => return Err(self.unknown(token, "keyword", KNOWN)),
            }
        }
        connection.span = span.to(self.previous());
        resource.v9.connections.push(connection);
        Ok(())
    }

    fn path(&mut self, span: Span) -> Result<ConnectionPath, Diagnostic> {
        self.expect('{')?;
        let mut endpoints: Vec<Endpoint> = Vec::new();
        loop {
            let token = self.keyword()?;
            match self.sources.slice(token.span) {
                "}" => return Ok(ConnectionPath { is_implicit: false, endpoints, span }),
                "host" | "address" => endpoints.extend(self.endpoint(token)?),
                _ => return Err(self.unknown(token, "keyword", &["host", "address"])),
            }
        }
    }

    /// Parses an endpoint after its keyword `token`. Returns `None` if lenient parsing has skipped it.
    fn endpoint(&mut self, token: Token) -> Result<Option<Endpoint>, Diagnostic> {
        let endpoint: Endpoint = if self.sources.slice(token.span) == "address" {
            Endpoint::Address(self.address()?)
        } else {
            let name = self.value("the name of a host")?;
            if self.accept("address") {
                Endpoint::HostAddress(name, self.address()?)
            } else if self.accept("port") {
                Endpoint::HostPort(name, self.integer("port", 1, u16::MAX.into())?.0 as u16)
            } else {
                Endpoint::Host(name)
            }
        };
        if !self.accept("via") {
            return self.expect(';').map(|_| Some(endpoint));
        }
        let span = self.peek().span;
        if !self.tolerates(span) {
            return Err(proxy(span));
        }
        self.skip_statement().map(|_| None)
    }

    fn net_options(&mut self) -> Result<Vec<Setting>, Diagnostic> {
        self.expect('{')?;
        self.options_until_brace(Section::Net)
    }

    fn peer_device_options(&mut self) -> Result<Vec<Setting>, Diagnostic> {
        self.expect('{')?;
        let settings = self.options_until_brace(Section::Disk)?;
        for setting in settings.iter().filter(|setting| !PEER_DEVICE_OPTIONS.contains(&setting.option.name)) {
            let message = format!("`{}` cannot be set for a connection", setting.option.name);
            self.findings.push(Diagnostic::error(message, setting.span, "").help(format!(
                "move it to the resource's disk section; a connection's has {}",
                known_text(&PEER_DEVICE_OPTIONS)
            )));
        }
        Ok(settings)
    }

    /// Parses `volume N { disk { … } }` after its keyword.
    fn peer_volume(&mut self) -> Result<PeerVolume, Diagnostic> {
        let (number, span) = self.integer("volume number", 0, u16::MAX.into())?;
        self.expect('{')?;
        if !self.accept("disk") {
            return Err(self.unexpected(self.peek(), "`disk`"));
        }
        let disk = self.peer_device_options()?;
        self.expect('}')?;
        Ok(PeerVolume { number: number as u16, disk, span })
    }

    /// Parses `connection-mesh { … }` after its keyword.
    pub(crate) fn mesh(&mut self, resource: &mut Resource, span: Span) -> Result<(), Diagnostic> {
        self.note_version_9(span);
        self.expect('{')?;
        let mut mesh = Mesh { hosts: Vec::new(), net: Vec::new(), span };
        loop {
            let token = self.keyword()?;
            match self.sources.slice(token.span) {
                "}" => break,
                "hosts" => {
                    mesh.hosts.extend(self.host_names(';')?);
                    self.expect(';')?;
                }
                "net" => mesh.net.extend(self.net_options()?),
                _ => return Err(self.unknown(token, "keyword", &["hosts", "net"])),
            }
        }
        mesh.span = span.to(self.previous());
        resource.v9.meshes.push(mesh);
        Ok(())
    }
}
