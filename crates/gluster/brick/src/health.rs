//! The disk health check.

use rustix::fs::{Mode, OFlags};
use rustix::io::{Errno, Result};

use crate::disk::Fd;

const HEALTH_CHECK_FILE: &[u8] = b".glusterfs/health_check";

pub fn check(root: &Fd, pattern: &[u8]) -> Result<()> {
    match write_and_read_back(root, pattern) {
        Err(Errno::NOSPC | Errno::DQUOT) => Ok(()),
        result => result,
    }
}

fn write_and_read_back(root: &Fd, pattern: &[u8]) -> Result<()> {
    let flags = OFlags::CREATE | OFlags::TRUNC | OFlags::RDWR;
    let file = root.open(HEALTH_CHECK_FILE, flags, Mode::from_raw_mode(0o644))?;
    if file.write(0, pattern)? == pattern.len() && file.read(0, pattern.len())? == pattern {
        Ok(())
    } else {
        Err(Errno::IO)
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};
    use rustix::io::Errno;

    use crate::Policy;
    use crate::test_brick::TestBrick;

    #[test]
    fn a_full_disk_is_healthy_but_one_that_loses_data_is_not() {
        let full = makedev(1, 7);
        let null = makedev(1, 3);
        for (device, expected) in [(full, Ok(())), (null, Err(Errno::IO))] {
            let Some(brick) = TestBrick::new("a_full_disk_is_healthy", Policy::default()) else { return };
            let path = brick.path_of(".glusterfs/health_check");
            mknodat(CWD, path, FileType::CharacterDevice, Mode::RWXU, device).unwrap();
            assert_eq!(brick.check_health(b"pattern"), expected);
        }
    }
}
