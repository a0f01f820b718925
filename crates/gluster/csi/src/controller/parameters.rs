//! The parameters of a StorageClass, and the size of a claim.

use tonic::Status;

use crate::access::own_entries;
use crate::messages::{CapacityRange, Map};
use crate::volume_id::{VolumeId, is_name};

/// The specification's limit for a volume ID.
const ID_BYTES_MAX: usize = 128;

/// A claim with a longer name gets a directory that is named after its digest.
const NAME_BYTES_MAX: usize = 48;

#[derive(Debug)]
pub struct Parameters {
    pub id: VolumeId,
    /// The permissions of the claim's directory.
    pub mode: u32,
    pub has_quota: bool,
}

impl Parameters {
    /// Reads the parameters for the claim `name`.
    pub fn read(name: &str, given: &Map) -> Result<Self, String> {
        let mut pool = None;
        let mut volume = None;
        let mut parent = "claims";
        let mut mode = 0o777;
        let mut has_quota = true;
        for (key, value) in own_entries(given) {
            let wrong = |expected: &str| format!("the parameter {key} is `{value}`, not {expected}");
            match key {
                "pool" => pool = Some(value),
                "volume" => volume = Some(value),
                "directory" => parent = value,
                "mode" => {
                    let bits = u32::from_str_radix(value, 8).ok().filter(|bits| *bits <= 0o7777);
                    mode = bits.ok_or_else(|| wrong("octal permissions such as 0770"))?;
                }
                "quota" => has_quota = value.parse().map_err(|_| wrong("true or false"))?,
                _ => {
                    return Err(format!(
                        "the parameter `{key}` is unknown; there are volume, pool, directory, mode and quota"
                    ));
                }
            }
        }
        let volume =
            volume.ok_or("the parameter `volume` is missing: name the GlusterFS volume for the claims")?;
        let is_plain = is_name(name) && name.len() <= NAME_BYTES_MAX;
        let own = if is_plain { name.to_owned() } else { format!("claim.{}", crate::digest(name)) };
        let id = VolumeId::new(pool, volume, &format!("{parent}/{own}"))?;
        if id.to_string().len() > ID_BYTES_MAX {
            return Err(format!(
                "the volume ID `{id}` exceeds {ID_BYTES_MAX} bytes: shorten the parameter `directory`"
            ));
        }
        Ok(Self { id, mode, has_quota })
    }
}

/// A valid `CapacityRange`. A bound of 0 is absent.
#[derive(Clone, Copy)]
pub struct Size(CapacityRange);

impl Size {
    pub fn read(range: CapacityRange) -> Result<Self, Status> {
        let CapacityRange { required_bytes, limit_bytes } = range;
        if required_bytes < 0 || limit_bytes < 0 || limit_bytes != 0 && limit_bytes < required_bytes {
            return Err(Status::invalid_argument(format!(
                "no size is at least {required_bytes} bytes and at most {limit_bytes}"
            )));
        }
        Ok(Self(range))
    }

    /// The capacity to give a claim. 0 is unlimited.
    pub const fn bytes(self) -> i64 {
        if self.0.required_bytes == 0 { self.0.limit_bytes } else { self.0.required_bytes }
    }

    pub const fn admits(self, bytes: i64) -> bool {
        bytes >= self.0.required_bytes
            && (self.0.limit_bytes == 0 || 0 < bytes && bytes <= self.0.limit_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, pairs: &[(&str, &str)]) -> Result<Parameters, String> {
        Parameters::read(name, &pairs.iter().map(|&(key, value)| (key.into(), value.into())).collect())
    }

    #[test]
    fn every_name_gives_its_own_directory_below_the_parent() {
        let id = |name: &str| read(name, &[("volume", "data")]).unwrap().id.to_string();
        assert_eq!(id("pvc-1"), "data/claims/pvc-1");
        assert_eq!(id("../x"), format!("data/claims/claim.{}", crate::digest("../x")));
        assert_ne!(id(&"a".repeat(128)), id(&"a".repeat(127)));
        let other =
            read("a", &[("volume", "v"), ("pool", "far"), ("directory", "/"), ("mode", "2770")]).unwrap();
        assert_eq!((other.id.to_string().as_str(), other.mode), ("far:v/a", 0o2770));
    }

    #[test]
    fn a_wrong_parameter_is_named() {
        assert!(read("a", &[]).unwrap_err().contains("`volume` is missing"));
        let long = "d/".repeat(64);
        for (key, value) in
            [("resturl", "x"), ("mode", "888"), ("quota", "on"), ("directory", "../x"), ("directory", &long)]
        {
            assert!(read("a", &[("volume", "v"), (key, value)]).unwrap_err().contains(key), "{key}");
        }
    }

    #[test]
    fn a_size_lies_within_its_range() {
        let size = |required_bytes, limit_bytes| Size::read(CapacityRange { required_bytes, limit_bytes });
        assert_eq!([(0, 0), (5, 0), (0, 7), (5, 7)].map(|(a, b)| size(a, b).unwrap().bytes()), [0, 5, 7, 5]);
        assert_eq!(
            [0, 4, 5, 7, 8].map(|bytes| size(5, 7).unwrap().admits(bytes)),
            [false, false, true, true, false]
        );
        assert!(size(-1, 0).is_err() && size(8, 7).is_err());
    }
}
