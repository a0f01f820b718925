//! Peer authentication with HMAC-SHA-256 and the pool's shared secret.

use std::io;
use std::path::Path;

use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use tls::ChannelBinding;

use crate::glusterd::store_files::write_atomically;

/// The key that all servers of a pool share, and by which they authenticate each other.
#[derive(Clone, Deserialize, Eq, PartialEq, Serialize)]
pub struct Secret([u8; 32]);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// Returns 32 cryptographically random bytes.
pub fn random() -> [u8; 32] {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).expect("getrandom(2) failed");
    bytes
}

impl Secret {
    /// Generates the secret for a new pool.
    pub fn new() -> Self {
        Self(random())
    }

    /// Reads the secret's file. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// If the file cannot be read or has the wrong length.
    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        match std::fs::read(path) {
            Ok(bytes) => {
                let bytes = <[u8; 32]>::try_from(bytes);
                bytes.map(|bytes| Some(Self(bytes))).map_err(|_| {
                    io::Error::new(
                        io::ErrorKind::InvalidData,
                        "the secret's file must be exactly 32 bytes long",
                    )
                })
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// A value that only a holder of the secret can compute, and that does not reveal the secret.
    pub fn token(&self) -> Vec<u8> {
        mac(&self.0, &[b"lockstep gluster application 1"]).finalize().into_bytes().to_vec()
    }

    /// Stores the secret durably, readable only by its owner.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        write_atomically(path, &self.0, 0o600)
    }
}

fn mac(key: &[u8], parts: &[&[u8]]) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts a key of any length");
    for part in parts {
        mac.update(&(part.len() as u64).to_be_bytes());
        mac.update(part);
    }
    mac
}

/// Shows that the calls and replies of one connection come from members of the pool.
///
/// Without node certificates each has a MAC that covers a sequence number, which prevents replay. With them TLS
/// protects the messages: a call's tag only proves knowledge of the session key, and a reply has none.
#[derive(Clone)]
pub struct SessionAuth {
    key: [u8; 32],
    calls: u64,
    relies_on_tls: bool,
}

impl SessionAuth {
    /// Derives the session key from the secret, the nonces of both ends, and the binding of a connection with node
    /// certificates. That keeps a certified host outside the pool from relaying the proofs of two members.
    pub fn new(secret: &Secret, caller: &[u8], server: &[u8], binding: Option<ChannelBinding>) -> Self {
        let key = match binding {
            None => mac(&secret.0, &[b"lockstep gluster peers 1", caller, server]),
            Some(binding) => mac(&secret.0, &[b"lockstep gluster peers tls 1", caller, server, &binding]),
        };
        Self { key: key.finalize().into_bytes().into(), calls: 0, relies_on_tls: binding.is_some() }
    }

    /// Computes the MAC with which a server proves, in its reply to the HELLO handshake call, that it knows
    /// the pool's shared secret.
    pub fn proof(&self) -> Vec<u8> {
        mac(&self.key, &[b"hello"]).finalize().into_bytes().to_vec()
    }

    /// Checks that `proof`, from another server's reply to the HELLO handshake call, shows that this server
    /// knows the pool's shared secret.
    pub fn verify_proof(&self, proof: &[u8]) -> bool {
        mac(&self.key, &[b"hello"]).verify_slice(proof).is_ok()
    }

    fn call_mac(&self, procedure: u32, body: &[u8]) -> Hmac<Sha256> {
        if self.relies_on_tls {
            return mac(&self.key, &[b"member"]);
        }
        mac(&self.key, &[b"call", &self.calls.to_be_bytes(), &procedure.to_be_bytes(), body])
    }

    fn reply_mac(&self, body: &[u8]) -> Hmac<Sha256> {
        mac(&self.key, &[b"answer", &self.calls.to_be_bytes(), body])
    }

    /// Advances the sequence number and computes the tag of the next call.
    pub fn sign_call(&mut self, procedure: u32, body: &[u8]) -> Vec<u8> {
        self.calls += 1;
        self.call_mac(procedure, body).finalize().into_bytes().to_vec()
    }

    /// Advances the sequence number and verifies the tag of the next call.
    pub fn verify_call(&mut self, procedure: u32, body: &[u8], tag: &[u8]) -> bool {
        self.calls += 1;
        self.call_mac(procedure, body).verify_slice(tag).is_ok()
    }

    /// Computes the tag of the reply to the latest call.
    pub fn sign_reply(&self, body: &[u8]) -> Vec<u8> {
        if self.relies_on_tls {
            return Vec::new();
        }
        self.reply_mac(body).finalize().into_bytes().to_vec()
    }

    /// Verifies the tag of the reply to the latest call.
    pub fn verify_reply(&self, body: &[u8], tag: &[u8]) -> bool {
        self.relies_on_tls || self.reply_mac(body).verify_slice(tag).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::{Secret, SessionAuth};

    #[test]
    fn calls_need_the_secret_and_cannot_be_replayed() {
        let secret = Secret::new();
        let mut caller = SessionAuth::new(&secret, b"a", b"b", None);
        let mut server = SessionAuth::new(&secret, b"a", b"b", None);
        assert!(caller.verify_proof(&server.proof()));
        let tag = caller.sign_call(4, b"question");
        let mut other = server.clone();
        assert!(server.verify_call(4, b"question", &tag));
        assert!(!server.verify_call(4, b"question", &tag), "a replayed call is rejected");
        assert!(!other.verify_call(3, b"question", &tag), "the MAC covers the procedure number");
        let mut stranger = SessionAuth::new(&Secret::new(), b"a", b"b", None);
        assert!(!stranger.verify_proof(&caller.proof()));
        assert!(!stranger.verify_call(4, b"question", &tag));
    }

    #[test]
    fn proofs_in_tls_need_the_secret_and_cannot_be_relayed() {
        let secret = Secret::new();
        let mut server = SessionAuth::new(&secret, b"a", b"b", Some([1; 32]));
        for (secret, binding, is_accepted) in [
            (&Secret::new(), Some([1; 32]), false),
            (&secret, Some([2; 32]), false),
            (&secret, None, false),
            (&secret, Some([1; 32]), true),
        ] {
            let mut caller = SessionAuth::new(secret, b"a", b"b", binding);
            assert_eq!(caller.verify_proof(&server.proof()), is_accepted);
            assert_eq!(server.verify_call(4, b"x", &caller.sign_call(4, b"x")), is_accepted);
        }
        assert!(!server.verify_call(4, b"x", &server.proof()), "the server's own proof is no caller's");
    }
}
