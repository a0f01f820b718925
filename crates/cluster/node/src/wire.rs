//! The outer encoding of cluster traffic: a plaintext header, then a heartbeat or message, which is encrypted
//! and authenticated if there is a key.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use chacha20poly1305::aead::{Aead, KeyInit, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use cluster_format::{Heartbeat, Malformed};

const MAGIC: [u8; 4] = *b"LSCH";
const PLAIN: u8 = 0;
const ENCRYPTED: u8 = 1;
const DIGEST_BYTES: usize = 8;
const HEADER_BYTES: usize = MAGIC.len() + 1 + DIGEST_BYTES;
const NONCE_BYTES: usize = 24;

/// Encodes and decodes the cluster's datagrams and channel messages, using its configuration digest and
/// optional key.
pub struct Codec {
    /// The digest of the membership configuration. Traffic with another digest is rejected.
    digest: [u8; DIGEST_BYTES],
    cipher: Option<XChaCha20Poly1305>,
}

/// Why a datagram or channel message was rejected.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum DecodeError {
    /// The data is truncated or is not Lockstep cluster traffic.
    #[error("the data is not cluster traffic")]
    BadHeader,
    /// The sender's configuration digest differs from this node's.
    #[error("the sender has another cluster name, other nodes, votes or timeouts in its configuration")]
    Configuration,
    /// This node has a key, but the sender does not use one.
    #[error("the sender does not encrypt, but `secauth` is on here")]
    Unencrypted,
    /// The sender uses a key, but this node has none.
    #[error("the sender encrypts, but `secauth` is off here")]
    Encrypted,
    /// Authentication failed: the key differs, or the data was altered in transit.
    #[error("the sender has another key")]
    Key,
    /// The decrypted payload is not a valid heartbeat.
    #[error("{0}")]
    Heartbeat(#[from] Malformed),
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

    /// Returns the heartbeat in a datagram, or `None` if the datagram is rejected.
    pub fn decode(&mut self, codec: &Codec, datagram: &[u8], from: SocketAddr) -> Option<Heartbeat> {
        // A dual-stack socket reports IPv4 senders as IPv4-mapped IPv6 addresses.
        let from = from.ip().to_canonical();
        match codec.decode_heartbeat(datagram) {
            Ok(heartbeat) => {
                self.refused.remove(&from);
                Some(heartbeat)
            }
            Err(why) => {
                if self.known.contains(&from) && self.refused.insert(from, why) != Some(why) {
                    tracing::error!(%from, %why, "heartbeat rejected; copy the same authkey and corosync.conf to all nodes and the witness");
                }
                None
            }
        }
    }
}

impl Codec {
    /// Whether traffic is encrypted and authenticated.
    pub fn has_key(&self) -> bool {
        self.cipher.is_some()
    }

    /// Creates a codec for the configuration `digest`. Without a key, traffic is sent in plaintext.
    pub fn new(digest: [u8; DIGEST_BYTES], key: Option<[u8; 32]>) -> Self {
        Self { digest, cipher: key.map(|key| XChaCha20Poly1305::new(&key.into())) }
    }

    /// A codec that only compares the configuration digests, for use inside TLS.
    pub fn without_key(&self) -> Self {
        Self::new(self.digest, None)
    }

    /// Builds the datagram for a heartbeat.
    pub fn encode_heartbeat(&self, heartbeat: &Heartbeat) -> Vec<u8> {
        self.seal(&[], &heartbeat.encode())
    }

    /// Verifies a datagram and parses its heartbeat.
    ///
    /// # Errors
    /// If the sender's key or configuration differs, or the heartbeat is malformed.
    pub fn decode_heartbeat(&self, datagram: &[u8]) -> Result<Heartbeat, DecodeError> {
        Ok(Heartbeat::decode(&self.unseal(&[], datagram)?)?)
    }

    /// Prepends the header and, if a key is configured, encrypts `plain` with XChaCha20-Poly1305 and a random
    /// nonce. The header and `associated_data` are authenticated too. Without a key nothing is encrypted or
    /// authenticated.
    pub fn seal(&self, associated_data: &[u8], plain: &[u8]) -> Vec<u8> {
        let mut sealed = MAGIC.to_vec();
        sealed.push(if self.cipher.is_some() { ENCRYPTED } else { PLAIN });
        sealed.extend_from_slice(&self.digest);
        let Some(cipher) = &self.cipher else {
            sealed.extend_from_slice(plain);
            return sealed;
        };
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce).expect("the kernel has random numbers");
        let payload = Payload { msg: plain, aad: &[&sealed, associated_data].concat() };
        let body =
            cipher.encrypt(&XNonce::from(nonce), payload).expect("the message is within the cipher's limit");
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(&body);
        sealed
    }

    /// Reverses [`seal`](Self::seal), given the same associated data.
    ///
    /// # Errors
    /// If the header is invalid, the sender's key or configuration differs, or the data was altered.
    pub fn unseal(&self, associated_data: &[u8], sealed: &[u8]) -> Result<Vec<u8>, DecodeError> {
        let (header, rest) = sealed.split_at_checked(HEADER_BYTES).ok_or(DecodeError::BadHeader)?;
        if !header.starts_with(&MAGIC) {
            return Err(DecodeError::BadHeader);
        }
        if header[MAGIC.len() + 1..] != self.digest {
            return Err(DecodeError::Configuration);
        }
        match (&self.cipher, header[MAGIC.len()]) {
            (None, PLAIN) => Ok(rest.to_vec()),
            (None, ENCRYPTED) => Err(DecodeError::Encrypted),
            (Some(_), PLAIN) => Err(DecodeError::Unencrypted),
            (Some(cipher), ENCRYPTED) => {
                let (nonce, body) = rest.split_first_chunk::<NONCE_BYTES>().ok_or(DecodeError::BadHeader)?;
                let payload = Payload { msg: body, aad: &[header, associated_data].concat() };
                cipher.decrypt(&XNonce::from(*nonce), payload).map_err(|_| DecodeError::Key)
            }
            _ => Err(DecodeError::BadHeader),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_needs_the_same_key_and_configuration() {
        let heartbeat = Heartbeat { sent_ns: 7, ..Heartbeat::default() };
        let [ours, other_key, other_configuration, plain] =
            [([1; 8], Some([1; 32])), ([1; 8], Some([2; 32])), ([2; 8], Some([1; 32])), ([1; 8], None)]
                .map(|(digest, key)| Codec::new(digest, key));
        let sealed = ours.encode_heartbeat(&heartbeat);
        assert_eq!(ours.decode_heartbeat(&sealed), Ok(heartbeat.clone()));
        assert_eq!(other_key.decode_heartbeat(&sealed), Err(DecodeError::Key));
        assert_eq!(other_configuration.decode_heartbeat(&sealed), Err(DecodeError::Configuration));
        assert_eq!(plain.decode_heartbeat(&sealed), Err(DecodeError::Encrypted));
        assert_eq!(ours.decode_heartbeat(&plain.encode_heartbeat(&heartbeat)), Err(DecodeError::Unencrypted));
        assert_eq!(plain.decode_heartbeat(&plain.encode_heartbeat(&heartbeat)), Ok(heartbeat));
        for len in 0..sealed.len() {
            assert!(ours.decode_heartbeat(&sealed[..len]).is_err());
        }
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(ours.decode_heartbeat(&changed).is_err(), "byte {at}");
        }
    }
}
