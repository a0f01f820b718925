//! Fuzzes the drbd.conf parser. Each zero byte in the input starts another file in the directory drbd.d.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Component, Path, PathBuf};

use conf::Files;
use drbd_conf::{dump, load_from};

/// The path under which the fuzzed DRBD parser finds its main configuration file. The file exists only in
/// memory.
const MAIN: &str = "/etc/drbd.conf";

/// An in-memory set of configuration files, by path.
struct MemoryFiles(BTreeMap<PathBuf, Vec<u8>>);

impl MemoryFiles {
    fn of(input: &[u8]) -> Self {
        let name = |at: usize| if at == 0 { MAIN.into() } else { format!("/etc/drbd.d/r{at}.res").into() };
        let parts = input.split(|&byte| byte == 0).enumerate();
        Self(parts.map(|(at, part)| (name(at), part.to_vec())).collect())
    }
}

impl Files for MemoryFiles {
    fn read(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        let bytes = self.0.get(&self.identity(path)).ok_or(io::ErrorKind::NotFound)?;
        Ok(bytes[..bytes.len().min(bytes_max as usize)].to_vec())
    }

    fn exists(&self, path: &Path) -> bool {
        let path = self.identity(path);
        self.0.keys().any(|file| file.starts_with(&path))
    }

    fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        let directory = self.identity(directory);
        let below = self.0.keys().filter_map(|file| file.strip_prefix(&directory).ok());
        let mut names: Vec<_> = below.filter_map(|rest| Some(rest.iter().next()?.to_owned())).collect();
        names.dedup();
        Ok(names)
    }

    fn identity(&self, path: &Path) -> PathBuf {
        let mut plain = PathBuf::new();
        for component in path.components() {
            match component {
                Component::ParentDir => drop(plain.pop()),
                Component::CurDir => {}
                other => plain.push(other),
            }
        }
        plain
    }
}

/// Fuzz target: loads the input as a DRBD configuration, and formats either its resources or its errors as
/// text.
pub fn run(input: &[u8]) {
    match load_from(&MemoryFiles::of(input), Path::new(MAIN)) {
        Ok(config) => {
            for resource in &config.resources {
                dump::resource(&config, resource, "drbd0");
            }
        }
        Err(invalid) => drop(invalid.render(false)),
    }
}

#[cfg(test)]
mod tests {
    use super::{MAIN, MemoryFiles, load_from};

    #[test]
    fn what_is_included_is_read() {
        let input = b"include \"drbd.d/*.res\";\0resource r1 { on a { device /dev/drbd1; disk /dev/x; \
                      address 10.0.0.1:7789; meta-disk internal; } }";
        let config = load_from(&MemoryFiles::of(input), MAIN.as_ref()).expect("a configuration");
        assert_eq!(config.resources.len(), 1);
        assert!(
            load_from(&MemoryFiles::of(b"include \"drbd.d/../drbd.conf\";"), MAIN.as_ref()).is_err(),
            "an include cycle"
        );
    }
}
