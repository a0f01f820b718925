//! The certificates with which Lockstep nodes authenticate each other, and whether a node insists on them.
//!
//! The web console has an authority of its own, because the view role can read its key.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use observe::{Subject, condition};

use crate::{Context, Error, Loader, Settings};

const DIRECTORY: &str = "/etc/lockstep/tls";
const DIRECTORY_VARIABLE: &str = "LOCKSTEP_TLS_DIR";

/// The node's key and certificate. One file holds both, so that they are replaced together.
pub const NODE_FILE: &str = "node.pem";
pub const AUTHORITIES_FILE: &str = "ca.pem";
pub const CONSOLE_FILE: &str = "console.pem";
pub const CONSOLE_AUTHORITIES_FILE: &str = "console-ca.pem";
/// The file whose presence selects [`Mode::Required`].
pub const REQUIRED_FILE: &str = "required";

/// The start of the common name of the nodes' authority that `lockstep tls create` makes.
pub const NODE_AUTHORITY_PREFIX: &str = "Lockstep node authority ";
/// The start of the common name of the consoles' authority that `lockstep tls create` makes.
pub const CONSOLE_AUTHORITY_PREFIX: &str = "Lockstep console authority ";

/// The start of the keys of a subject's properties that describe its links.
pub const LINK_PREFIX: &str = "link.";
pub const LINK_ENCRYPTED: &str = "tls";
pub const LINK_IN_CLEAR: &str = "clear";
/// The property with the node's [`Mode`]. A daemon that does not set it cannot use TLS.
pub const MODE_PROPERTY: &str = "tls_mode";

/// Records in `subject` whether the link to `peer` is encrypted.
pub fn set_link(subject: &mut Subject, peer: &str, is_encrypted: bool) {
    subject.set(&format!("{LINK_PREFIX}{peer}"), if is_encrypted { LINK_ENCRYPTED } else { LINK_IN_CLEAR });
}

/// The links that [`set_link`] has recorded.
pub fn links(subject: &Subject) -> Vec<(String, bool)> {
    let link = |(key, value): (&String, &String)| {
        Some((key.strip_prefix(LINK_PREFIX)?.to_owned(), value == LINK_ENCRYPTED))
    };
    subject.properties.iter().filter_map(link).collect()
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mode {
    /// The node has no certificate.
    Off,
    /// The node uses TLS with the peers that have a certificate.
    Preferred,
    /// The node neither makes nor serves a connection in the clear.
    Required,
}

impl Mode {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Preferred => "preferred",
            Self::Required => "required",
        }
    }
}

/// A node's TLS directory. Every method reads it anew, so that no change needs a restart.
#[derive(Debug)]
pub struct NodeTls {
    directory: PathBuf,
    node: Loader,
    console: Loader,
}

impl NodeTls {
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self { directory: directory.into(), node: Loader::for_nodes(), console: Loader::for_nodes() }
    }

    /// This host's directory.
    pub fn system() -> &'static Self {
        static SYSTEM: LazyLock<NodeTls> =
            LazyLock::new(|| NodeTls::new(std::env::var_os(DIRECTORY_VARIABLE).unwrap_or(DIRECTORY.into())));
        &SYSTEM
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// A file that cannot be examined counts as present, so that an I/O error never turns TLS off.
    pub fn mode(&self) -> Mode {
        let may_exist = |name: &str| {
            !self.directory.join(name).symlink_metadata().is_err_and(|why| why.kind() == ErrorKind::NotFound)
        };
        if may_exist(REQUIRED_FILE) {
            Mode::Required
        } else if may_exist(NODE_FILE) {
            Mode::Preferred
        } else {
            Mode::Off
        }
    }

    /// The identity of the node's daemons.
    ///
    /// # Errors
    /// If a file is missing or unusable.
    pub fn context(&self) -> Result<Arc<Context>, Error> {
        self.node.load(&self.settings(NODE_FILE, AUTHORITIES_FILE))
    }

    /// The identity of the node's web console.
    ///
    /// # Errors
    /// If a file is missing or unusable.
    pub fn console_context(&self) -> Result<Arc<Context>, Error> {
        self.console.load(&self.console_settings())
    }

    pub fn console_settings(&self) -> Settings {
        self.settings(CONSOLE_FILE, CONSOLE_AUTHORITIES_FILE)
    }

    fn settings(&self, identity: &str, authorities: &str) -> Settings {
        Settings {
            certificate: self.directory.join(identity),
            key: self.directory.join(identity),
            authorities: self.directory.join(authorities),
            revocations: None,
            depth: 4,
            cipher_list: None,
            curve: None,
        }
    }

    /// Records in `subject` whether the link to each named peer is encrypted, and what is wrong with this node's
    /// certificate. A peer may be named repeatedly, and is in the clear if any of its connections is.
    pub fn report(&self, subject: &mut Subject, links: impl IntoIterator<Item = (String, bool)>) {
        let mode = self.mode();
        subject.set(MODE_PROPERTY, mode.name());
        let has_certificate = mode != Mode::Off;
        if has_certificate {
            Context::raise(self.context(), subject, NODE_FILE);
        }
        let mut links: Vec<(String, bool)> = links.into_iter().collect();
        links.sort();
        links.dedup_by(|later, first| later.0 == first.0);
        for (peer, is_encrypted) in links {
            set_link(subject, &peer, is_encrypted);
            if has_certificate && !is_encrypted {
                subject.raise_for(
                    &condition::LINK_IN_CLEAR,
                    &peer,
                    format!("the link to {peer} does not use TLS"),
                );
            }
        }
    }
}
