//! Why `lockstep web` does not start.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot serve on {address}: {source}")]
    Serve { address: SocketAddr, source: io::Error },
    #[error("{}: {why}", path.display())]
    File { path: PathBuf, why: String },
    #[error(transparent)]
    Pem(tls::Error),
    #[error(
        "{0}; a password is needed with --password-file and on any address but loopback: run `lockstep web --set-password` as root"
    )]
    NoPassword(Box<Self>),
    #[error(
        "{0}; TLS is needed with --certificate and on any address but loopback: give --certificate and --key, or run `lockstep tls install`"
    )]
    NoCertificate(Box<Self>),
    #[error(
        "--share and --node need this node's console certificate: {0}; see `lockstep tls create` and `lockstep tls install`"
    )]
    NoConsoleCertificate(#[from] tls::Error),
    #[error("--node: {0}")]
    Nodes(String),
    #[error("the password is not set: {0}")]
    Password(String),
    #[error("cannot follow the daemons' events: {0}")]
    Events(io::Error),
}

impl Error {
    pub fn file(path: &Path, why: impl ToString) -> Self {
        Self::File { path: path.to_owned(), why: why.to_string() }
    }
}
