//! Packets and POSIX locks keep their wire encoding within a lock manager's saved state.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zerocopy::{FromBytes, IntoBytes};

use super::{Packet, Plock};

impl Serialize for Packet {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.encode().serialize(to)
    }
}

impl<'de> Deserialize<'de> for Packet {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let decoded = Self::decode(&Vec::deserialize(from)?).map_err(D::Error::custom)?;
        decoded.map(|(packet, _)| packet).ok_or_else(|| D::Error::custom("an incomplete DLM packet"))
    }
}

impl Serialize for Plock {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.as_bytes().serialize(to)
    }
}

impl<'de> Deserialize<'de> for Plock {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::read_from_bytes(&Vec::deserialize(from)?)
            .map_err(|_| D::Error::custom("a POSIX lock of the wrong size"))
    }
}
