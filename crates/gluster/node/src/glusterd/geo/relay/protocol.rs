//! What a primary and a relay say to each other: a request and its reply, each a frame of JSON.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use control::frame;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh64::xxh64;

/// Primaries and the lines of `authorized_keys` name this directory, so it is not configurable.
pub const SOCKET_DIRECTORY: &str = "/var/run/gluster/relays";

pub const REQUEST_BYTES_MAX: u64 = 4096;
pub const REPLY_BYTES_MAX: u64 = frame::FRAME_BYTES_MAX as u64;

/// The socket of a volume's relay. Its name is a hash, to stay short however long the volume's is.
pub fn socket_path(volume: &str) -> PathBuf {
    Path::new(SOCKET_DIRECTORY).join(format!("{:016x}.socket", xxh64(volume.as_bytes(), 0)))
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Asks for the client's volfile. Further requests may follow.
    Volfile,
    /// Connects to the brick of this `protocol/client` translator. After success, the connection carries the
    /// brick's RPC, without TLS.
    Brick { translator: String },
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Reply {
    /// The volfile if it was asked for, or the reason for a refusal.
    pub outcome: Result<String, String>,
    /// Every server of the pool has relays, so a key needs to reach nothing else.
    pub is_pool_wide: bool,
}

pub fn send(to: &mut impl Write, message: &impl Serialize) -> io::Result<()> {
    frame::send(to, "a relay's message", None, message).map_err(io::Error::other)
}

pub fn receive<T: DeserializeOwned>(from: &mut impl Read, bytes_max: u64) -> io::Result<T> {
    let bytes =
        frame::receive(&mut from.take(bytes_max), "a relay's message", None).map_err(io::Error::other)?;
    frame::decode("a relay's message", &bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_requests_stay_as_other_sites_know_them() {
        assert_eq!(socket_path(""), Path::new("/var/run/gluster/relays/ef46db3751d8e999.socket"));
        let mut bytes = Vec::new();
        send(&mut bytes, &Request::Brick { translator: "v-client-0".into() }).unwrap();
        assert_eq!(&bytes[4..], br#"{"brick":{"translator":"v-client-0"}}"#);
        assert!(receive::<Request>(&mut &bytes[..], REQUEST_BYTES_MAX).is_ok());
        assert!(receive::<Request>(&mut &bytes[..], 10).is_err());
    }
}
