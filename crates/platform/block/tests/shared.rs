//! Tests a disk that two nodes write to, each through its own block device.

use std::path::{Path, PathBuf};
use std::process::Command;

use block::{Device, FileDevice};

const DISK_BYTES: u64 = 1 << 20;

/// A loop device, detached when dropped.
struct Loop(PathBuf);

impl Loop {
    fn attach(file: &Path, sector_bytes: usize) -> Self {
        let mut losetup = Command::new("losetup");
        losetup.args(["--find", "--show", "--sector-size", &sector_bytes.to_string()]).arg(file);
        let output = losetup.output().expect("losetup runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Self(String::from_utf8_lossy(&output.stdout).trim().into())
    }

    fn open(&self) -> FileDevice {
        FileDevice::open(&self.0, true).and_then(FileDevice::shared).expect("a shared disk")
    }
}

impl Drop for Loop {
    fn drop(&mut self) {
        let _ = Command::new("losetup").arg("--detach").arg(&self.0).status();
    }
}

fn disk(test: &str) -> Option<tempfile::NamedTempFile> {
    if std::fs::File::options().write(true).open("/dev/loop-control").is_err() {
        eprintln!("skip {test}: no access to /dev/loop-control");
        return None;
    }
    let file = tempfile::NamedTempFile::new().expect("a file");
    file.as_file().set_len(DISK_BYTES).expect("the file can be extended");
    Some(file)
}

/// The number of 512-byte sectors written to the loop device so far, according to /sys/block.
fn written(device: &Loop) -> usize {
    let stat = Path::new("/sys/block").join(device.0.file_name().expect("a name")).join("stat");
    let stat = std::fs::read_to_string(stat).expect("statistics");
    stat.split_whitespace().nth(6).and_then(|count| count.parse().ok()).expect("a count")
}

#[test]
fn a_write_touches_only_its_own_sectors() {
    let Some(file) = disk("a_write_touches_only_its_own_sectors") else { return };
    for sector in [512, 1024, 2048, 4096] {
        let one = Loop::attach(file.path(), sector);
        let other = Loop::attach(file.path(), sector);
        let writer = one.open();
        let reader = other.open();
        let mut expected = vec![0; 8 * sector];
        reader.write_at(&expected, 0).expect("written");
        // Offset, length, and the sectors that they touch.
        let writes = [
            (sector, sector, 1),
            (2 * sector + 232, 24, 1),
            (4 * sector - 1, 2, 2),
            (5 * sector, sector + 1, 2),
        ];
        for (byte, (offset, len, sectors)) in (1..).zip(writes) {
            let before = written(&one);
            let bytes = vec![byte; len + 1];
            // The source buffer is unaligned too.
            writer.write_at(&bytes[1..], offset as u64).expect("written");
            assert_eq!((written(&one) - before) * 512, sectors * sector, "{len} bytes at {offset}");
            expected[offset..offset + len].fill(byte);
            let mut found = vec![0; expected.len() - 3];
            reader.read_at(&mut found, 3).expect("read");
            assert!(found == expected[3..], "the other server, after {len} bytes at {offset}");
        }
        writer.write_at(&[7], DISK_BYTES - 1).expect("the last byte");
        writer.write_at(&[7, 7], DISK_BYTES - 1).expect_err("beyond the end");
    }
}

/// A tmpfs with room for one page, unmounted when dropped.
struct OnePage(tempfile::TempDir);

impl OnePage {
    fn mount() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=4k", "none"]).arg(directory.path());
        assert!(mount.status().expect("mount runs").success());
        Self(directory)
    }
}

impl Drop for OnePage {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.0.path()).status();
    }
}

#[test]
fn a_partial_direct_write_gets_only_its_own_error() {
    let Some(_) = disk("a_partial_direct_write_gets_only_its_own_error") else { return };
    let space = OnePage::mount();
    let image = space.0.path().join("disk");
    std::fs::File::create(&image).unwrap().set_len(DISK_BYTES).unwrap();
    let attached = Loop::attach(&image, 512);
    let device = FileDevice::open(&attached.0, true).unwrap();
    device.write_through(&[1; 512], 0).unwrap();
    device.write_at(&[2; 4096], DISK_BYTES / 2).unwrap();
    device.flush().unwrap_err();
    device.write_through(&[3; 512], 0).expect("the error was another write's");
    device.write_through(&[4; 512], DISK_BYTES / 4).unwrap_err();
}

/// The kernel keeps a device's page cache while anything has it open, as multipathd and the DRBD daemon always do.
#[test]
fn opening_a_device_shows_what_another_node_has_written() {
    let Some(file) = disk("opening_a_device_shows_what_another_node_has_written") else { return };
    let ours = Loop::attach(file.path(), 512);
    let theirs = Loop::attach(file.path(), 512);
    let read = || {
        let mut bytes = [0; 512];
        FileDevice::open(&ours.0, false).unwrap().read_at(&mut bytes, 65536).unwrap();
        bytes
    };
    let _holder = std::fs::File::open(&ours.0).unwrap();
    assert_eq!(read(), [0; 512]);
    theirs.open().write_at(&[7; 512], 65536).unwrap();
    assert_eq!(read(), [7; 512]);
}
