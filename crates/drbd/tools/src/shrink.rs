//! Keeps `resize --size`, and a changed `size` in the configuration, from cutting off the end of a file system.

use std::path::Path;

use drbd_api::admin::{Command, Refusal};
use drbd_api::code;
use units::SECTOR_BYTES;

use crate::meta_disk::file_system_on;
use crate::session::{Session, SessionError};

/// Returns the refusal for a `command` that would shrink a device below the file system on it.
///
/// # Errors
/// If the daemon does not reply.
pub fn check(session: &mut Session, command: &Command) -> Result<Option<Refusal>, SessionError> {
    let (minor, size_sectors) = match command {
        Command::Resize { minor, params } => (*minor, params.size_sectors),
        Command::DiskOptions { minor, options } => (*minor, options.size_sectors),
        _ => return Ok(None),
    };
    if size_sectors == 0 {
        return Ok(None);
    }
    let Some((_, device)) = session.minor(minor)? else { return Ok(None) };
    if size_sectors >= device.size_sectors {
        return Ok(None);
    }
    Ok(session.configured_disk(minor)?.and_then(|attached| refusal_for(&attached.disk, size_sectors)))
}

fn refusal_for(disk: &Path, size_sectors: u64) -> Option<Refusal> {
    let (name, bytes) = file_system_on(disk)?;
    let used_sectors = bytes.div_ceil(SECTOR_BYTES);
    if used_sectors <= size_sectors {
        return None;
    }
    let detail = format!(
        "the {name} on {} has {used_sectors} sectors, and does not fit into {size_sectors}; \
         shrink it first, or erase it with wipefs",
        disk.display()
    );
    Some(Refusal { code: code::IMPLICIT_SHRINK, detail })
}

#[cfg(test)]
mod tests {
    use super::refusal_for;

    #[test]
    fn a_device_shrinks_only_as_far_as_its_file_system() {
        let disk = tempfile::NamedTempFile::new().unwrap();
        let mut bytes = vec![0; 1 << 17];
        std::fs::write(&disk, &bytes).unwrap();
        assert!(refusal_for(disk.path(), 8).is_none());
        // An ext2 file system of 65,536 blocks of 1 KiB.
        bytes[0x438..0x43a].copy_from_slice(&[0x53, 0xef]);
        bytes[0x404..0x408].copy_from_slice(&65536_u32.to_le_bytes());
        std::fs::write(&disk, &bytes).unwrap();
        assert!(refusal_for(disk.path(), 131_072).is_none());
        assert_eq!(refusal_for(disk.path(), 131_071).unwrap().code, 170);
    }

    #[test]
    fn a_device_does_not_shrink_below_gfs2() {
        let disk = tempfile::NamedTempFile::new().unwrap();
        disk.as_file().set_len(32 << 20).unwrap();
        let words = ["-O", "-q", "-p", "lock_nolock", "-J", "8", disk.path().to_str().unwrap()];
        assert_eq!(gfs2_tools::mkfs_gfs2(words.map(Into::into).into()), std::process::ExitCode::SUCCESS);
        disk.as_file().set_len(64 << 20).unwrap();
        assert!(refusal_for(disk.path(), 32 << 11).is_none());
        assert!(refusal_for(disk.path(), 31 << 11).unwrap().detail.starts_with("the gfs2 filesystem on "));
    }
}
