//! Asks SELinux's policy for the label that the kernel's GFS2 would give a new inode.
//!
//! `FUSE_SECURITY_CTX` does not carry that label. SELinux labels all FUSE mounts alike, whatever their subtype, and reads
//! no labels from them. So the kernel would derive it from `fusefs_t`, or from `context=`, instead of the directory's
//! stored label.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use gfs2_fs::FileType;

/// The mount point of selinuxfs, which exists only if SELinux is enabled.
pub const SELINUXFS: &str = "/sys/fs/selinux";

/// The policy that this node has loaded.
#[derive(Debug)]
pub struct Policy {
    selinuxfs: PathBuf,
}

/// What decides the label of a new inode. The labels may end with NUL.
pub struct Creation<'a> {
    pub process_label: &'a [u8],
    pub directory_label: &'a [u8],
    pub kind: FileType,
    pub name: &'a [u8],
}

impl Policy {
    /// Returns `None` if SELinux is disabled.
    pub fn open(selinuxfs: &Path) -> Option<Self> {
        selinuxfs.join("create").exists().then(|| Self { selinuxfs: selinuxfs.to_owned() })
    }

    /// Applies the policy's transition rules. The label ends with NUL, as the kernel stores it.
    ///
    /// # Errors
    /// `InvalidInput` if the policy does not know a label; `PermissionDenied` if the daemon lacks `compute_create`.
    pub fn new_label(&self, creation: &Creation<'_>) -> io::Result<Vec<u8>> {
        let request = self.request(creation)?;
        let mut transaction = File::options().read(true).write(true).open(self.selinuxfs.join("create"))?;
        transaction.write_all(request.as_bytes())?;
        let mut label = Vec::new();
        transaction.read_to_end(&mut label)?;
        Ok([text_of(&label)?.as_bytes(), b"\0"].concat())
    }

    fn request(&self, creation: &Creation<'_>) -> io::Result<String> {
        // Loading a policy can renumber the classes.
        let class = fs::read(self.selinuxfs.join(format!("class/{}/index", class_of(creation.kind))))?;
        let name: String = creation.name.iter().map(|byte| format!("%{byte:02x}")).collect();
        let process = text_of(creation.process_label)?;
        let directory = text_of(creation.directory_label)?;
        Ok(format!("{process} {directory} {} {name}", text_of(&class)?))
    }
}

/// Strips the terminator from a field. A stored label can have any bytes, and spaces would make further fields of it.
fn text_of(field: &[u8]) -> io::Result<&str> {
    str::from_utf8(field.strip_suffix(b"\0").unwrap_or(field))
        .ok()
        .filter(|text| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic()))
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "malformed SELinux label"))
}

const fn class_of(kind: FileType) -> &'static str {
    match kind {
        FileType::Regular => "file",
        FileType::Directory => "dir",
        FileType::Symlink => "lnk_file",
        FileType::Fifo => "fifo_file",
        FileType::Socket => "sock_file",
        FileType::CharacterDevice => "chr_file",
        FileType::BlockDevice => "blk_file",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SSH: Creation<'_> = Creation {
        process_label: b"staff_u:staff_r:staff_t:s0-s0:c0.c1023\0",
        directory_label: b"staff_u:object_r:user_home_dir_t:s0\0",
        kind: FileType::Directory,
        name: b".ssh",
    };
    const REQUEST: &str =
        "staff_u:staff_r:staff_t:s0-s0:c0.c1023 staff_u:object_r:user_home_dir_t:s0 7 %2e%73%73%68";

    /// A selinuxfs of plain files, in which `reply` is read after a request as long as `REQUEST` has been written.
    fn selinuxfs(reply: &str) -> (tempfile::TempDir, Policy) {
        let directory = tempfile::tempdir().unwrap();
        assert!(Policy::open(directory.path()).is_none());
        fs::create_dir_all(directory.path().join("class/dir")).unwrap();
        fs::write(directory.path().join("class/dir/index"), "7").unwrap();
        fs::write(directory.path().join("create"), " ".repeat(REQUEST.len()) + reply).unwrap();
        let policy = Policy::open(directory.path()).unwrap();
        (directory, policy)
    }

    #[test]
    fn the_policy_gets_both_labels_the_class_and_the_name() {
        let label = "staff_u:object_r:ssh_home_t:s0\0";
        let (directory, policy) = selinuxfs(label);
        assert_eq!(policy.new_label(&SSH).unwrap(), label.as_bytes());
        assert_eq!(fs::read_to_string(directory.path().join("create")).unwrap(), [REQUEST, label].concat());
    }

    #[test]
    fn odd_names_and_labels_add_no_fields() {
        let (_directory, policy) = selinuxfs("");
        assert!(
            policy.request(&Creation { name: b"a +%\xff", ..SSH }).unwrap().ends_with(" 7 %61%20%2b%25%ff")
        );
        for directory_label in [&b""[..], b"\0", b"u:r:t:s0 6 name", b"u:r\0:t", b"\xff"] {
            let refused = policy.request(&Creation { directory_label, ..SSH }).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::InvalidInput);
        }
    }

    #[test]
    fn an_empty_reply_is_no_label() {
        assert!(selinuxfs("").1.new_label(&SSH).is_err());
    }
}
