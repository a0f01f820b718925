//! Digests for challenge-response authentication and for data checksums.
//!
//! Upstream accepts any algorithm of the kernel's crypto API; this module has the common ones. The names are
//! the kernel's, as used for `cram-hmac-alg`, `data-integrity-alg`, `csums-alg` and `verify-alg` in
//! drbd.conf(5).

use hmac::{Hmac, KeyInit, Mac};
use md5::Md5;
use sha1::Sha1;
use sha2::{Digest as _, Sha224, Sha256, Sha384, Sha512};

/// A digest algorithm for data blocks.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Digest {
    /// CRC-32C (Castagnoli), in little-endian byte order. Not suitable for authentication.
    Crc32c,
    Md5,
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
}

impl Digest {
    /// All supported algorithms, for listing them in error messages.
    pub const ALL: [Self; 7] =
        [Self::Crc32c, Self::Md5, Self::Sha1, Self::Sha224, Self::Sha256, Self::Sha384, Self::Sha512];

    /// Looks an algorithm up by its name in the kernel's crypto API.
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|digest| digest.name() == name)
    }

    /// Returns the algorithm's name in the kernel's crypto API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Crc32c => "crc32c",
            Self::Md5 => "md5",
            Self::Sha1 => "sha1",
            Self::Sha224 => "sha224",
            Self::Sha256 => "sha256",
            Self::Sha384 => "sha384",
            Self::Sha512 => "sha512",
        }
    }

    /// Returns the length of a digest in bytes.
    pub const fn bytes(self) -> usize {
        match self {
            Self::Crc32c => 4,
            Self::Md5 => 16,
            Self::Sha1 => 20,
            Self::Sha224 => 28,
            Self::Sha256 => 32,
            Self::Sha384 => 48,
            Self::Sha512 => 64,
        }
    }

    pub fn of(self, data: &[u8]) -> Vec<u8> {
        match self {
            Self::Crc32c => crc32c::crc32c(data).to_le_bytes().to_vec(),
            Self::Md5 => Md5::digest(data).to_vec(),
            Self::Sha1 => Sha1::digest(data).to_vec(),
            Self::Sha224 => Sha224::digest(data).to_vec(),
            Self::Sha256 => Sha256::digest(data).to_vec(),
            Self::Sha384 => Sha384::digest(data).to_vec(),
            Self::Sha512 => Sha512::digest(data).to_vec(),
        }
    }
}

/// The HMAC algorithm with which a node proves that it knows the shared secret (`cram-hmac-alg`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct CramHmac(Digest);

impl CramHmac {
    /// Looks an HMAC up by the name of its digest. Returns `None` for an unknown name and for `crc32c`.
    pub fn by_name(name: &str) -> Option<Self> {
        Digest::by_name(name).filter(|&digest| digest != Digest::Crc32c).map(Self)
    }

    /// Returns the length of an authentication response in bytes, which is that of the digest.
    pub const fn bytes(self) -> usize {
        self.0.bytes()
    }

    /// Computes the HMAC of `challenge`, keyed with `secret`.
    pub fn response(self, secret: &[u8], challenge: &[u8]) -> Vec<u8> {
        match self.0 {
            Digest::Crc32c => unreachable!("`by_name` rejects crc32c"),
            Digest::Md5 => hmac::<Hmac<Md5>>(secret, challenge),
            Digest::Sha1 => hmac::<Hmac<Sha1>>(secret, challenge),
            Digest::Sha224 => hmac::<Hmac<Sha224>>(secret, challenge),
            Digest::Sha256 => hmac::<Hmac<Sha256>>(secret, challenge),
            Digest::Sha384 => hmac::<Hmac<Sha384>>(secret, challenge),
            Digest::Sha512 => hmac::<Hmac<Sha512>>(secret, challenge),
        }
    }

    /// Whether `response` is the correct answer to `challenge`. The comparison takes constant time.
    pub fn accepts(self, secret: &[u8], challenge: &[u8], response: &[u8]) -> bool {
        let right = self.response(secret, challenge);
        let difference = right.iter().zip(response).fold(0, |seen, (a, b)| seen | (a ^ b));
        right.len() == response.len() && difference == 0
    }
}

fn hmac<M: Mac + KeyInit>(secret: &[u8], challenge: &[u8]) -> Vec<u8> {
    let mut mac = <M as KeyInit>::new_from_slice(secret).expect("a HMAC takes keys of any length");
    mac.update(challenge);
    mac.finalize().into_bytes().to_vec()
}
