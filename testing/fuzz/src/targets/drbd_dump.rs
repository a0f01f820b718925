//! Fuzzes the parser of meta-data dumps behind `drbdmeta restore-md` and `verify-dump`.

use std::fs::File;
use std::io;
use std::sync::OnceLock;

use drbd_format::meta::Placement;
use drbd_tools::meta_disk::{Dump, MetaDisk};

/// The size of the imaginary disk against which the fuzzer validates DRBD meta-data dumps.
const DISK_BYTES: u64 = 64 << 20;

/// An empty meta-data disk for fuzzing the DRBD dump parser, which uses only the disk's size.
fn disk() -> &'static MetaDisk {
    static DISK: OnceLock<MetaDisk> = OnceLock::new();
    DISK.get_or_init(|| {
        let path = std::env::temp_dir().join(format!("lockstep-fuzz-{}", std::process::id()));
        File::create(&path).and_then(|file| file.set_len(DISK_BYTES)).expect("a temporary file");
        let disk = MetaDisk::open(&path, Placement::Internal, None).expect("an unused disk");
        std::fs::remove_file(&path).expect("our own file");
        disk
    })
}

/// Fuzz target: parses the input as a DRBD meta-data dump, as `drbdmeta restore-md` does.
pub fn run(input: &[u8]) {
    let _ = Dump::parse(disk(), &String::from_utf8_lossy(input), &mut io::sink());
}
