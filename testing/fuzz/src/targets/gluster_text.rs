//! Fuzzes the parsers of glusterd's editable text files: volfiles and key-value store files.

use gluster_format::store::StoreFile;
use gluster_format::volfile;

/// Fuzz target: parses the input as a GlusterFS volfile and as a glusterd store file, and checks that
/// whatever is accepted is unchanged by printing and parsing it again.
pub fn run(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    if let Ok(volumes) = volfile::parse(&text) {
        let written: String = volumes.iter().map(ToString::to_string).collect();
        assert_eq!(volfile::parse(&written), Ok(volumes));
    }
    if let Ok(file) = StoreFile::parse(&text) {
        assert_eq!(StoreFile::parse(&file.to_string()), Ok(file));
    }
}
