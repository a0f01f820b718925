//! The configuration on this node's disk, where Pacemaker has it.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use cluster_cib::{Element, NotXml};
use os::atomic_file::{AtomicFile, Durability};

/// The directory of `cib.xml`.
pub const CIB: &str = "/var/lib/pacemaker/cib";

/// Why a CIB cannot be read or parsed.
#[derive(Debug, thiserror::Error)]
pub enum CibError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    NotXml(#[from] NotXml),
    #[error("the document is <{0}>, and should be <cib>")]
    WrongRoot(String),
}

/// The CIB file cannot be loaded.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct StoreError {
    path: PathBuf,
    source: CibError,
}

/// This node's `cib.xml`.
pub struct Store(PathBuf);

impl Store {
    pub fn new(directory: &Path) -> Self {
        Self(directory.join("cib.xml"))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns the stored CIB, or an empty one if there is none.
    ///
    /// # Errors
    /// If the file is unreadable. It may define active resources, so the daemon must not start without it.
    pub fn read(&self) -> Result<Element, StoreError> {
        match fs::read(&self.0) {
            Ok(bytes) => parse(&bytes).map_err(|source| StoreError { path: self.0.clone(), source }),
            Err(why) if why.kind() == std::io::ErrorKind::NotFound => Ok(cluster_cib::empty()),
            Err(why) => Err(StoreError { path: self.0.clone(), source: why.into() }),
        }
    }

    /// Replaces the stored CIB durably.
    ///
    /// # Errors
    /// If the file cannot be written. The previous CIB then remains.
    pub fn write(&self, cib: &str) -> std::io::Result<()> {
        let directory = self.0.parent().expect("the path has a parent");
        fs::create_dir_all(directory)?;
        // The CIB holds passwords. It belongs to the directory's owner, so that Pacemaker can take over again.
        let mut staged: AtomicFile = AtomicFile::create(&self.0, "xml.new", 0o600)?;
        let owner = directory.metadata()?;
        fchown(&*staged.file(), Some(owner.uid()), Some(owner.gid()))?;
        staged.file().write_all(cib.as_bytes())?;
        // Pacemaker would refuse the new CIB over its checksum of the previous one.
        match fs::remove_file(self.0.with_extension("xml.sig")) {
            Err(why) if why.kind() != std::io::ErrorKind::NotFound => return Err(why),
            _ => {}
        }
        staged.commit(Durability::Synced)
    }
}

fn parse(bytes: &[u8]) -> Result<Element, CibError> {
    let cib = Element::from_bytes(bytes)?;
    if cib.name != "cib" {
        return Err(CibError::WrongRoot(cib.name));
    }
    Ok(cib)
}

/// # Errors
/// If a daemon of this release could not start with the stored CIB.
pub fn check_stored_cib() -> Result<(), StoreError> {
    Store::new(Path::new(CIB)).read().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_file_is_read_and_a_damaged_one_is_refused() {
        let clean = parse(b"<cib><configuration id='a'/></cib>\n").unwrap();
        assert_eq!(
            parse(b"\xef\xbb\xbf<cib>\r\n<!-- gr\xfc\xdf --><configuration id='a'/></cib>").unwrap(),
            clean
        );
        let why = parse(b"<cib><nvpair id='pw' value='gr\xfc\xdf'/></cib>").unwrap_err().to_string();
        assert!(why.contains("is not UTF-8"), "{why}");
        for damaged in [&b""[..], b"<cib><configuration>", b"<resources/>"] {
            assert!(parse(damaged).is_err());
        }
    }
}
