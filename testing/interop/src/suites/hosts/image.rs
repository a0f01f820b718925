//! The distributions, and the disk image of each. An image is built on first use, below the build directory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use fixtures::subprocess;
use xxhash_rust::xxh64::xxh64;

use crate::qemu;

const SCRIPT: &str = include_str!("image.sh");
const BUILD_TIME_MAX: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Distribution {
    Debian12,
    Debian13,
    /// A small image, without the originals.
    Debian13Arm64,
}

impl Distribution {
    /// Those on which every scenario runs.
    pub const ALL: [Self; 2] = [Self::Debian12, Self::Debian13];

    pub fn name(self) -> &'static str {
        match self {
            Self::Debian12 => "debian-12",
            Self::Debian13 => "debian-13",
            Self::Debian13Arm64 => "debian-13-arm64",
        }
    }

    pub fn is_arm64(self) -> bool {
        self == Self::Debian13Arm64
    }

    fn suite(self) -> &'static str {
        match self {
            Self::Debian12 => "bookworm",
            Self::Debian13 | Self::Debian13Arm64 => "trixie",
        }
    }

    /// The directory with root.img, vmlinuz, initrd and the snapshots that depend on them.
    pub fn directory(self) -> anyhow::Result<PathBuf> {
        Ok(cache()?.join(self.name()))
    }

    /// Builds the image unless it is there. This downloads packages, so call it before entering a private network.
    pub fn build(self) -> anyhow::Result<()> {
        let key = fs::read_to_string(private_key()?.with_extension("pub"))?;
        cached(&self.directory()?, &[SCRIPT.as_bytes(), key.as_bytes()], |directory| {
            eprintln!("building the image in {}", directory.display());
            let mut script = Command::new("sh");
            script.args(["-c", SCRIPT, "image.sh", self.suite(), key.trim()]).current_dir(directory);
            script.arg(if self.is_arm64() { "arm64" } else { "amd64" });
            let finished = subprocess::finish(&mut script, BUILD_TIME_MAX)?;
            ensure!(finished.status == Some(0), "cannot build {}:\n{}", self.name(), finished.stderr);
            Ok(())
        })
    }
}

fn cache() -> anyhow::Result<PathBuf> {
    Ok(qemu::build_directory()?.join("hosts"))
}

/// The key with which the guests' administrator logs in.
pub fn private_key() -> anyhow::Result<PathBuf> {
    let key = cache()?.join("key");
    fs::create_dir_all(cache()?)?;
    let lock = File::open(cache()?)?;
    lock.lock()?;
    if !key.exists() {
        subprocess::output(
            Command::new("ssh-keygen").args(["-qt", "ed25519", "-N", "", "-C", "admin", "-f"]).arg(&key),
        )?;
    }
    Ok(key)
}

/// Has `fill` write an empty `directory`, unless it has done so for the same `inputs`. Other processes wait meanwhile.
pub fn cached(
    directory: &Path,
    inputs: &[&[u8]],
    fill: impl FnOnce(&Path) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    fs::create_dir_all(directory)?;
    let lock = File::create(directory.with_extension("lock"))?;
    lock.lock()?;
    let digest = inputs.iter().fold(0, |seed, input| xxh64(input, seed)).to_string();
    let stamp = directory.join("made-from");
    if fs::read_to_string(&stamp).is_ok_and(|known| known == digest) {
        return Ok(());
    }
    fs::remove_dir_all(directory)?;
    fs::create_dir(directory)?;
    fill(directory)?;
    Ok(fs::write(stamp, digest)?)
}

#[cfg(test)]
mod tests {
    use super::cached;

    #[test]
    fn a_directory_is_filled_again_after_a_failure_or_a_change() {
        let top = tempfile::tempdir().unwrap();
        let directory = top.path().join("image");
        let mut fills = 0;
        let mut fill = |input: &str, succeeds: bool| {
            let result = cached(&directory, &[input.as_bytes()], |directory| {
                assert_eq!(directory.read_dir()?.count(), 0);
                std::fs::write(directory.join("file"), input)?;
                fills += 1;
                if succeeds { Ok(()) } else { anyhow::bail!("interrupted") }
            });
            assert_eq!(result.is_ok(), succeeds);
            fills
        };
        assert_eq!([fill("a", false), fill("a", true), fill("a", true), fill("b", true)], [1, 2, 2, 3]);
    }
}
