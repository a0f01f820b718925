//! What nodes send each other, as bytes: a head in the clear, then a heartbeat or a message, sealed if there is a key.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use chacha20poly1305::aead::{Aead, KeyInit, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use cluster_format::{Beat, Malformed};

const MAGIC: [u8; 4] = *b"LSCH";
const PLAIN: u8 = 0;
const SEALED: u8 = 1;
const DIGEST_BYTES: usize = 8;
const HEAD_BYTES: usize = MAGIC.len() + 1 + DIGEST_BYTES;
const NONCE_BYTES: usize = 24;

/// What all datagrams of a cluster have in common.
pub struct Envelope {
    /// Of the configuration.
    digest: [u8; DIGEST_BYTES],
    cipher: Option<XChaCha20Poly1305>,
}

/// Why a datagram is not taken.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Refused {
    /// Something else was sent here.
    #[error("it is no heartbeat")]
    Foreign,
    /// The sender's configuration is not ours.
    #[error("it has another cluster name, other nodes, votes or times in its configuration")]
    Configuration,
    /// It has no key, and we have.
    #[error("it sends in the clear, and here `secauth` is on")]
    InTheClear,
    /// We have no key, and it has.
    #[error("it has a key, and here `secauth` is off")]
    Sealed,
    /// Sealed with another key, or changed on its way.
    #[error("it has another key")]
    Key,
    /// The beat itself.
    #[error("{0}")]
    Beat(#[from] Malformed),
}

/// Takes datagrams, and says of each known sender once what is wrong with his.
pub struct Ear {
    /// Strangers fill neither the log nor the memory.
    known: Vec<IpAddr>,
    refused: BTreeMap<IpAddr, Refused>,
}

impl Ear {
    /// For datagrams of these.
    pub fn new(known: impl IntoIterator<Item = SocketAddr>) -> Self {
        Self { known: known.into_iter().map(|address| address.ip()).collect(), refused: BTreeMap::new() }
    }

    /// A datagram's beat, if it has one for us.
    pub fn take(&mut self, envelope: &Envelope, datagram: &[u8], from: SocketAddr) -> Option<Beat> {
        // A socket for both families shows IPv4 as a part of IPv6.
        let from = from.ip().to_canonical();
        match envelope.open(datagram) {
            Ok(beat) => {
                self.refused.remove(&from);
                Some(beat)
            }
            Err(why) => {
                if self.known.contains(&from) && self.refused.insert(from, why) != Some(why) {
                    tracing::error!(%from, %why, "a heartbeat is not taken");
                }
                None
            }
        }
    }
}

impl Envelope {
    /// Whether messages are authenticated.
    pub fn has_key(&self) -> bool {
        self.cipher.is_some()
    }

    /// With a key, if beats are to be sealed.
    pub fn new(digest: [u8; DIGEST_BYTES], key: Option<[u8; 32]>) -> Self {
        Self { digest, cipher: key.map(|key| XChaCha20Poly1305::new(&key.into())) }
    }

    /// The datagram of a beat.
    pub fn close(&self, beat: &Beat) -> Vec<u8> {
        self.seal(&[], &beat.encode())
    }

    /// The beat of a datagram.
    ///
    /// # Errors
    /// See [`Refused`].
    pub fn open(&self, datagram: &[u8]) -> Result<Beat, Refused> {
        Ok(Beat::decode(&self.unseal(&[], datagram)?)?)
    }

    /// Closes something that can be opened only by who says the same of it.
    pub fn seal(&self, about: &[u8], plain: &[u8]) -> Vec<u8> {
        let mut sealed = MAGIC.to_vec();
        sealed.push(if self.cipher.is_some() { SEALED } else { PLAIN });
        sealed.extend_from_slice(&self.digest);
        let Some(cipher) = &self.cipher else {
            sealed.extend_from_slice(plain);
            return sealed;
        };
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce).expect("the kernel has random numbers");
        let payload = Payload { msg: plain, aad: &[&sealed, about].concat() };
        let body = cipher.encrypt(&XNonce::from(nonce), payload).expect("it is short enough");
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(&body);
        sealed
    }

    /// Opens it.
    ///
    /// # Errors
    /// See [`Refused`].
    pub fn unseal(&self, about: &[u8], sealed: &[u8]) -> Result<Vec<u8>, Refused> {
        let (head, rest) = sealed.split_at_checked(HEAD_BYTES).ok_or(Refused::Foreign)?;
        if !head.starts_with(&MAGIC) {
            return Err(Refused::Foreign);
        }
        if head[MAGIC.len() + 1..] != self.digest {
            return Err(Refused::Configuration);
        }
        match (&self.cipher, head[MAGIC.len()]) {
            (None, PLAIN) => Ok(rest.to_vec()),
            (None, SEALED) => Err(Refused::Sealed),
            (Some(_), PLAIN) => Err(Refused::InTheClear),
            (Some(cipher), SEALED) => {
                let (nonce, body) = rest.split_first_chunk::<NONCE_BYTES>().ok_or(Refused::Foreign)?;
                let payload = Payload { msg: body, aad: &[head, about].concat() };
                cipher.decrypt(&XNonce::from(*nonce), payload).map_err(|_| Refused::Key)
            }
            _ => Err(Refused::Foreign),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_sealed_is_for_who_has_the_key_and_the_configuration() {
        let beat = Beat { sent_ns: 7, ..Beat::default() };
        let [ours, other_key, other_configuration, plain] =
            [([1; 8], Some([1; 32])), ([1; 8], Some([2; 32])), ([2; 8], Some([1; 32])), ([1; 8], None)]
                .map(|(digest, key)| Envelope::new(digest, key));
        let sealed = ours.close(&beat);
        assert_eq!(ours.open(&sealed), Ok(beat.clone()));
        assert_eq!(other_key.open(&sealed), Err(Refused::Key));
        assert_eq!(other_configuration.open(&sealed), Err(Refused::Configuration));
        assert_eq!(plain.open(&sealed), Err(Refused::Sealed));
        assert_eq!(ours.open(&plain.close(&beat)), Err(Refused::InTheClear));
        assert_eq!(plain.open(&plain.close(&beat)), Ok(beat));
        for len in 0..sealed.len() {
            assert!(ours.open(&sealed[..len]).is_err());
        }
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(ours.open(&changed).is_err(), "byte {at}");
        }
    }
}
