//! Checks that a binary needs no newer C library than the distributions that it is packaged for.

use std::fmt;
use std::path::Path;
use std::process::Command;
use std::str::FromStr;

use anyhow::ensure;

use crate::process;

/// A release of glibc, such as 2.34 or 2.2.5.
#[derive(Clone, PartialEq, PartialOrd)]
pub struct Version(Vec<u32>);

impl FromStr for Version {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbers: Result<Vec<u32>, _> = text.split('.').map(str::parse).collect();
        numbers.map(Self).map_err(|_| "expected a version such as 2.34")
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(u32::to_string)).join("."))
    }
}

/// Fails if the dynamic linker of glibc `oldest` would refuse `binary`.
pub fn check(binary: &Path, oldest: &Version) -> anyhow::Result<()> {
    let mut readelf = Command::new("readelf");
    readelf.env("LC_ALL", "C").args(["--wide", "--version-info", "--dyn-syms"]).arg(binary);
    let (is_elf, listing) = process::output(&mut readelf)?;
    ensure!(is_elf, "`{}` failed", process::typed(&readelf));
    let newer = newer_than(oldest, &listing);
    ensure!(
        newer.is_empty(),
        "{} would not run on glibc {oldest}, because it needs {}\n\
         hint: build on RHEL 9 or Debian 12, allow more with `--glibc`, or leave the RPM out with `--format deb`",
        binary.display(),
        newer.join(", ")
    );
    Ok(())
}

/// The symbols and versions in readelf's listing that `oldest` lacks. Weak symbols count, because the dynamic
/// linker insists on their versions too.
fn newer_than<'a>(oldest: &Version, listing: &'a str) -> Vec<&'a str> {
    let is_newer = |word: &&str| {
        let name = word.rsplit('@').next().and_then(|last| last.strip_prefix("GLIBC_"));
        name.is_some_and(|name| {
            let release = if name == "ABI_DT_RELR" { "2.36" } else { name };
            !release.parse::<Version>().is_ok_and(|version| version <= *oldest)
        })
    };
    listing.split_whitespace().filter(is_newer).collect()
}

#[cfg(test)]
mod tests {
    use super::newer_than;

    #[test]
    fn versions_compare_as_numbers_and_unknown_ones_are_refused() {
        let listing = "UND pipe2@GLIBC_2.9 (4) UND dlsym@GLIBC_2.34 WEAK UND pidfd_spawnp@GLIBC_2.39
            Name: GLIBC_2.2.5 Name: GCC_4.2.0 Name: GLIBC_ABI_DT_RELR Name: GLIBC_PRIVATE";
        assert_eq!(
            newer_than(&"2.34".parse().unwrap(), listing),
            ["pidfd_spawnp@GLIBC_2.39", "GLIBC_ABI_DT_RELR", "GLIBC_PRIVATE"]
        );
        assert_eq!(newer_than(&"2.39".parse().unwrap(), listing), ["GLIBC_PRIVATE"]);
    }
}
