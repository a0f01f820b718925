//! The parts of the syntax tree that only DRBD 9 has.

use std::path::PathBuf;

use conf::Span;

use crate::model::{Address, Sections, Setting, Word};

/// A resource's statements of DRBD 9.
#[derive(Clone, Debug, Default)]
pub struct Extensions {
    pub connections: Vec<Connection>,
    pub meshes: Vec<Mesh>,
    pub template: Option<Template>,
}

#[derive(Clone, Debug)]
pub struct Connection {
    pub paths: Vec<ConnectionPath>,
    pub net: Vec<Setting>,
    /// The resync options for all volumes.
    pub disk: Vec<Setting>,
    pub volumes: Vec<PeerVolume>,
    pub span: Span,
}

/// A `path` section, or the endpoints that stand directly in a connection.
#[derive(Clone, Debug)]
pub struct ConnectionPath {
    pub is_implicit: bool,
    pub endpoints: Vec<Endpoint>,
    pub span: Span,
}

#[derive(Clone, Debug)]
pub enum Endpoint {
    /// `host NAME;`, at the address in that host's section.
    Host(Word),
    /// `host NAME port PORT;`
    HostPort(Word, u16),
    /// `host NAME address ADDRESS;`
    HostAddress(Word, Address),
    /// `address ADDRESS;`, for the host whose section has that address.
    Address(Address),
}

/// The resync options of one volume on a connection.
#[derive(Clone, Debug)]
pub struct PeerVolume {
    pub number: u16,
    pub disk: Vec<Setting>,
    pub span: Span,
}

/// A `connection-mesh` section.
#[derive(Clone, Debug)]
pub struct Mesh {
    pub hosts: Vec<Word>,
    pub net: Vec<Setting>,
    pub span: Span,
}

/// The `common` section of a `template-file`. It replaces the configuration's own for one resource.
#[derive(Clone, Debug)]
pub struct Template {
    pub path: PathBuf,
    pub sections: Sections,
}
