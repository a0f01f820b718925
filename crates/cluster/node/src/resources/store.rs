//! The configuration on this node's disk, where Pacemaker has it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_cib::{Element, NotXml};

use crate::host::Storage;

const CIB: &str = "/var/lib/pacemaker/cib/cib.xml";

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
pub struct Store(Arc<dyn Storage>);

impl Store {
    pub fn new(storage: Arc<dyn Storage>) -> Self {
        Self(storage)
    }

    pub fn path(&self) -> &Path {
        Path::new(CIB)
    }

    /// Returns the stored CIB, or an empty one if there is none.
    ///
    /// # Errors
    /// If the file is unreadable. It may define active resources, so the daemon must not start without it.
    pub fn read(&self) -> Result<Element, StoreError> {
        match self.0.read(self.path(), u64::MAX) {
            Ok(bytes) => parse(&bytes).map_err(|source| StoreError { path: CIB.into(), source }),
            Err(why) if why.kind() == std::io::ErrorKind::NotFound => Ok(cluster_cib::empty()),
            Err(why) => Err(StoreError { path: CIB.into(), source: why.into() }),
        }
    }

    /// Replaces the stored CIB durably.
    ///
    /// # Errors
    /// If the file cannot be written. The previous CIB then remains.
    pub fn write(&self, cib: &str) -> std::io::Result<()> {
        self.0.replace_cib(self.path(), cib.as_bytes())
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
pub fn check_stored_cib(storage: Arc<dyn Storage>) -> Result<(), StoreError> {
    Store::new(storage).read().map(drop)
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
