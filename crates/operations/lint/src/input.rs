//! Classifies the path argument, and reads the files in it within size limits.

mod document;
mod root;

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

pub use document::{Document, Location};
pub use root::Root;

/// The size limit for a file that `lockstep lint` reads.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The standard paths of configuration files. When `lockstep lint` is given a single file, it treats the file
/// as if it were at the matching one of these paths.
const USUAL_PATHS: &[&str] = &[
    "/etc/cib.xml",
    "/etc/cluster/cluster.conf",
    "/etc/corosync/corosync.conf",
    "/etc/crm.conf",
    "/etc/drbd.conf",
    "/etc/drbd.d/global_common.conf",
    "/etc/fstab",
    "/etc/hosts",
    "/etc/iptables/rules.v4",
    "/etc/nftables.conf",
    "/etc/ssh/sshd_config",
    "/etc/sysconfig/iptables",
];

/// What `lockstep lint` was asked to check: a server's configuration files, or a runbook.
pub enum Input {
    Root(Root),
    Runbook(Document),
}

impl Input {
    /// Decides how to lint `path`. A directory that contains etc, var or root stands for a server's root
    /// directory, and any other for its /etc. A file is configuration if it has a standard name such as
    /// drbd.conf, and otherwise a runbook: a document of setup commands.
    pub fn open(path: &Path) -> io::Result<Self> {
        if !fs::metadata(path)?.is_dir() {
            return Self::of_file(path);
        }
        let entries = fs::read_dir(path)?;
        if ["etc", "var", "root"].iter().any(|name| path.join(name).symlink_metadata().is_ok()) {
            return Ok(Self::Root(Root::on_disk("/", path)));
        }
        let mut root = Root::on_disk("/etc", path);
        for entry in entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file())) {
            if let Some(usual) = usual_path(&entry.path())
                && let Some(document) = root.document(Path::new("/etc").join(entry.file_name()))
            {
                root.insert(usual, document);
            }
        }
        Ok(Self::Root(root))
    }

    fn of_file(path: &Path) -> io::Result<Self> {
        let document = Document::new(path, &read_text(path)?);
        let Some(usual) = usual_path(path) else { return Ok(Self::Runbook(document)) };
        let mut root = match usual.as_str() {
            // drbd.conf can include any file beside it.
            "/etc/drbd.conf" => Root::on_disk("/etc", &path.with_file_name(".")),
            // The resource inherits options from global_common.conf.
            _ if usual.ends_with(".res") => {
                Root::on_disk("/etc/drbd.d/global_common.conf", &path.with_file_name("global_common.conf"))
            }
            _ => Root::default(),
        };
        root.insert(usual, document);
        Ok(Self::Root(root))
    }
}

fn usual_path(file: &Path) -> Option<String> {
    let name = file.file_name()?.to_str()?;
    match name.rsplit_once('.') {
        Some((_, "res")) => Some(format!("/etc/drbd.d/{name}")),
        Some((_, "crm")) => Some("/etc/crm.conf".into()),
        _ => USUAL_PATHS.iter().find(|path| Path::new(path).ends_with(name)).map(ToString::to_string),
    }
}

/// The text of a file, and whether it was saved with a byte order mark.
#[derive(Default)]
pub struct Text {
    content: String,
    has_byte_order_mark: bool,
}

/// Reads a regular text file of limited size.
fn read_text(path: &Path) -> io::Result<Text> {
    // Opening a FIFO would block, and opening a device can have effects.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("larger than {} MiB", FILE_BYTES_MAX >> 20)));
    }
    let content = conf::decode(&bytes);
    if content.contains('\0') {
        return Err(io::Error::other("binary data, where text is expected"));
    }
    Ok(Text { content, has_byte_order_mark: conf::has_byte_order_mark(&bytes) })
}
