//! Fuzzes the parser of generation identifiers and flags behind `drbdmeta set-gi`.

use drbd_format::meta::MetaFlags;
use drbd_tools::meta_disk::generations::{line, parse};

/// Fuzz target: parses the input as DRBD generation identifiers, and checks that accepted ones are unchanged
/// by printing and parsing them again.
pub fn run(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let before = ([1, 2, 3, 4], MetaFlags::AL_CLEAN);
    if let Ok((uuids, flags)) = parse(&text, before.0, before.1) {
        let printed = line(uuids, flags);
        assert_eq!(parse(printed.trim_end(), [0; 4], before.1), Ok((uuids, flags)), "{printed}");
    }
}
