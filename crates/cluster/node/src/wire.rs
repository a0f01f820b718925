//! The outer encoding of cluster traffic: a plaintext header, then a heartbeat or message, which is encrypted
//! and authenticated if there is a key.
//!
//! The header has a digest of the cluster's name. Release 0.3.0 leaves out its terms until it has heard from a peer, so
//! such a heartbeat is answered with an introduction.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use chacha20poly1305::aead::{Aead, KeyInit, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use cluster_format::{Heartbeat, Malformed, Member, NodeId};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

const MAGIC: [u8; 4] = *b"LSCH";
const PLAIN: u8 = 0;
const ENCRYPTED: u8 = 1;
const DIGEST_BYTES: usize = 8;
const HEADER_BYTES: usize = MAGIC.len() + 1 + DIGEST_BYTES;
const NONCE_BYTES: usize = 24;

/// The cipher key, or `None` for traffic in the clear.
pub type Key = Option<[u8; 32]>;

/// A digest of the cluster's name.
pub type Digest = [u8; DIGEST_BYTES];

/// Encodes and decodes the cluster's datagrams and channel messages.
pub struct Codec(RwLock<Parameters>);

struct Parameters {
    name: Digest,
    key: Key,
    /// The other keys that are accepted while the members change theirs.
    tolerated: Vec<Key>,
}

/// Why a datagram or channel message was rejected.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum DecodeError {
    #[error("the data is not cluster traffic")]
    BadHeader,
    #[error("the sender runs Lockstep 0.2.0 or earlier, which must be upgraded to 0.3.0 first")]
    ObsoleteRelease,
    #[error("the sender has another cluster name")]
    ClusterName,
    /// This is no fault: it sends them once it has heard this machine.
    #[error("the sender has not sent its votes and timeouts yet")]
    NoTerms { from: Member, has_written: bool },
    /// Nor is this, the answer to a heartbeat without terms.
    #[error("the sender only says that it reads votes and timeouts")]
    Introduction,
    #[error("the sender does not encrypt, but `secauth` is on here")]
    Unencrypted,
    #[error("the sender encrypts, but `secauth` is off here")]
    Encrypted,
    /// Authentication failed: the key differs, or the data was altered in transit.
    #[error("the sender has another key")]
    Key,
    #[error("{0}")]
    Heartbeat(#[from] Malformed),
}

impl DecodeError {
    const fn remedy(self) -> &'static str {
        match self {
            Self::ObsoleteRelease => "install 0.3.0 on that machine, and reboot it",
            _ => "copy the same authkey and corosync.conf to all nodes and the witness",
        }
    }
}

/// Decodes received datagrams, and logs each kind of failure once for each configured sender.
pub struct HeartbeatReceiver {
    /// The configured senders. Decoding failures are tracked only for these, so that other hosts cannot fill
    /// the log or memory.
    known: Vec<IpAddr>,
    refused: BTreeMap<IpAddr, DecodeError>,
}

impl HeartbeatReceiver {
    /// Creates a receiver that logs failures from the `known` addresses.
    pub fn new(known: impl IntoIterator<Item = SocketAddr>) -> Self {
        Self { known: known.into_iter().map(|address| address.ip()).collect(), refused: BTreeMap::new() }
    }

    /// Why the last datagram from this address was rejected, if it was.
    pub fn refusal(&self, from: IpAddr) -> Option<DecodeError> {
        self.refused.get(&from).copied()
    }

    /// # Errors
    /// If the datagram is rejected.
    pub fn decode(
        &mut self,
        codec: &Codec,
        datagram: &[u8],
        from: SocketAddr,
    ) -> Result<Heartbeat, DecodeError> {
        // A dual-stack socket reports IPv4 senders as IPv4-mapped IPv6 addresses.
        let from = from.ip().to_canonical();
        let decoded = codec.decode_heartbeat(datagram);
        match decoded {
            Ok(_) => drop(self.refused.remove(&from)),
            Err(DecodeError::NoTerms { .. } | DecodeError::Introduction) => {}
            Err(why) => {
                if self.known.contains(&from) && self.refused.insert(from, why) != Some(why) {
                    tracing::error!(%from, %why, "heartbeat rejected; {}", why.remedy());
                }
            }
        }
        decoded
    }
}

impl Codec {
    pub fn new(name: Digest, key: Key) -> Self {
        Self(RwLock::new(Parameters { name, key, tolerated: Vec::new() }))
    }

    fn read(&self) -> RwLockReadGuard<'_, Parameters> {
        self.0.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, Parameters> {
        self.0.write()
    }

    /// The key with which this machine sends.
    pub fn key(&self) -> Key {
        self.read().key
    }

    /// Whether only authenticated traffic is accepted.
    pub fn has_key(&self) -> bool {
        self.read().accepted().all(|key| key.is_some())
    }

    /// Accepts traffic under another key too. Returns whether it did not before.
    pub fn tolerate(&self, key: Key) -> bool {
        let mut parameters = self.write();
        let is_new = parameters.accepted().all(|known| known != key);
        parameters.tolerated.extend(is_new.then_some(key));
        is_new
    }

    pub fn stop_tolerating(&self, is_meant: impl Fn(&Key) -> bool) {
        self.write().tolerated.retain(|key| !is_meant(key));
    }

    /// Sends with these from now on. The previous key is still tolerated.
    pub fn switch(&self, name: Digest, key: Key) {
        let mut parameters = self.write();
        let previous = std::mem::replace(&mut parameters.key, key);
        parameters.tolerated.push(previous);
        parameters.tolerated.retain(|other| *other != key);
        parameters.name = name;
    }

    /// A codec for use inside TLS.
    pub fn without_key(&self) -> Self {
        Self::new(self.read().name, None)
    }

    pub fn encode_heartbeat(&self, heartbeat: &Heartbeat) -> Vec<u8> {
        self.seal(&[], &heartbeat.encode())
    }

    /// Builds the datagram with which a node asks for terms. A starting node may send it, because it is no heartbeat.
    pub fn encode_introduction(&self, node: NodeId) -> Vec<u8> {
        let from = Member { node, incarnation: 0 };
        self.encode_heartbeat(&Heartbeat { from, reads_terms: true, ..Heartbeat::default() })
    }

    /// Verifies a datagram and parses its heartbeat.
    ///
    /// # Errors
    /// If the sender's key or cluster differs, its terms are missing, or the heartbeat is malformed.
    pub fn decode_heartbeat(&self, datagram: &[u8]) -> Result<Heartbeat, DecodeError> {
        let parameters = self.read();
        let (digest, plain) = parameters.unseal(&[], datagram)?;
        let heartbeat = Heartbeat::decode(&plain)?;
        match heartbeat.terms {
            Some(_) if digest != parameters.name => Err(DecodeError::ClusterName),
            Some(_) => Ok(heartbeat),
            None if !heartbeat.reads_terms => Err(DecodeError::ObsoleteRelease),
            None if heartbeat.sent_ns == 0 => Err(DecodeError::Introduction),
            None => Err(DecodeError::NoTerms { from: heartbeat.from, has_written: heartbeat.has_written() }),
        }
    }

    /// Prepends the header and, if a key is configured, encrypts `plain` with XChaCha20-Poly1305 and a random
    /// nonce. The header and `associated_data` are authenticated too. Without a key nothing is encrypted or
    /// authenticated.
    pub fn seal(&self, associated_data: &[u8], plain: &[u8]) -> Vec<u8> {
        self.read().seal(associated_data, plain)
    }

    /// Reverses [`seal`](Self::seal), given the same associated data. The digest does not matter: a channel's first message
    /// names a view or a member, which only the heartbeats can have told the sender.
    ///
    /// # Errors
    /// If the header is invalid, the sender's key differs, or the data was altered.
    pub fn unseal(&self, associated_data: &[u8], sealed: &[u8]) -> Result<Vec<u8>, DecodeError> {
        Ok(self.read().unseal(associated_data, sealed)?.1)
    }
}

impl Parameters {
    fn accepted(&self) -> impl Iterator<Item = Key> {
        [self.key].into_iter().chain(self.tolerated.iter().copied())
    }

    fn seal(&self, associated_data: &[u8], plain: &[u8]) -> Vec<u8> {
        let mut sealed = MAGIC.to_vec();
        sealed.push(if self.key.is_some() { ENCRYPTED } else { PLAIN });
        sealed.extend_from_slice(&self.name);
        let Some(key) = self.key else {
            sealed.extend_from_slice(plain);
            return sealed;
        };
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce).expect("the kernel has random numbers");
        let payload = Payload { msg: plain, aad: &[&sealed, associated_data].concat() };
        let body = XChaCha20Poly1305::new(&key.into()).encrypt(&XNonce::from(nonce), payload);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(&body.expect("the message is within the cipher's limit"));
        sealed
    }

    fn unseal(&self, associated_data: &[u8], sealed: &[u8]) -> Result<(Digest, Vec<u8>), DecodeError> {
        let (header, rest) = sealed.split_first_chunk::<HEADER_BYTES>().ok_or(DecodeError::BadHeader)?;
        let [_, _, _, _, form, digest @ ..] = *header;
        let plain = match form {
            _ if !header.starts_with(&MAGIC) => Err(DecodeError::BadHeader),
            PLAIN if self.accepted().any(|key| key.is_none()) => Ok(rest.to_vec()),
            PLAIN => Err(DecodeError::Unencrypted),
            ENCRYPTED if self.accepted().all(|key| key.is_none()) => Err(DecodeError::Encrypted),
            ENCRYPTED => {
                let (nonce, body) = rest.split_first_chunk::<NONCE_BYTES>().ok_or(DecodeError::BadHeader)?;
                let aad = [header, associated_data].concat();
                let decrypt = |key: [u8; 32]| {
                    XChaCha20Poly1305::new(&key.into())
                        .decrypt(&XNonce::from(*nonce), Payload { msg: body, aad: &aad })
                        .ok()
                };
                self.accepted().flatten().find_map(decrypt).ok_or(DecodeError::Key)
            }
            _ => Err(DecodeError::BadHeader),
        };
        Ok((digest, plain?))
    }
}

#[cfg(test)]
mod tests;
