//! Mutually authenticated TLS on rustls, with certificate files as OpenSSL reads them.
//!
//! [`Settings`] name the files. A [`Loader`] turns them into a [`Context`], which starts a [`Session`] on a
//! non-blocking socket or a [`Stream`] on a blocking one. Every failure is an [`Error`] that says whose
//! certificate is at fault, and why. [`NodeTls`] is the identity with which Lockstep nodes authenticate each other.
//!
//! rustls verifies the certificates of `lockstep tls create` (`webpki`). GlusterFS's, and those from an
//! administrator's own authority, follow OpenSSL's wider rules (`trust`).
//!
//! *Invariants:* both ends present a certificate. It must lead to a self-signed certificate in the list of
//! authorities, and host names are not checked. No session is resumed, so every connection is verified against
//! the files as they are when it starts.

#![forbid(unsafe_code)]

mod algorithms;
mod certificate;
mod context;
mod error;
mod files;
mod halves;
pub mod node;
mod revocation;
mod session;
mod stream;
mod trust;
mod verifier;
mod webpki;

pub use context::{Context, Loader, Summary};
pub use error::{Error, Rejection};
pub use files::{Settings, read_identity};
pub use halves::{Encryptor, Reader};
pub use node::{Mode, NodeTls};
pub use session::{ChannelBinding, Session, is_tls_record};
pub use stream::Stream;
