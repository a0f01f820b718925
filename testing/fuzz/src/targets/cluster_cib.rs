//! Fuzzes the readers of a CIB's configuration and status.

use cluster_cib::{Element, read, read_status, write_status};
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Fuzz target: reads the input as a CIB, and checks that its status can be read again after it was written.
pub fn run(input: &[u8]) {
    let Ok(mut cib) = Element::from_bytes(input) else { return };
    read(&cib, &Timestamp::constant(1_900_000_000, 0).to_zoned_datetime(TimeZone::UTC));
    if let Ok(status) = read_status(&cib) {
        write_status(&mut cib, &status);
        let again = read_status(&cib).expect("a written status is valid");
        assert_eq!(again.nodes.len(), status.nodes.len());
    }
}
