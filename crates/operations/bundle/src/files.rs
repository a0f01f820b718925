//! The child process that reads files. It prints one [`Item`] per line as JSON.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use walkdir::{DirEntry, WalkDir};

use crate::{ITEM_BYTES_MAX, Item};

/// Parts of the names of files that hold nothing but a secret.
const KEY_NAMES: &[&str] = &["authkey", "secret", "passw", "pwdfile", "credential", ".key", ".pem", ".p12"];

/// The size of Corosync's largest key.
const KEY_BYTES_MAX: usize = 4096;

/// The directory of the Raft log of Lockstep's glusterd. It is left out of the support bundle, because it
/// holds volume passwords in an encoded form.
const POOL_STATE: &str = "var/lib/glusterd/lockstep";

/// Prints every file whose path starts with `prefix`: `etc/fstab` includes `etc/fstab.bak`.
pub fn print(root: &Path, prefix: &Path) {
    let prefix = root.join(prefix);
    let matches = |entry: &DirEntry| entry.path().to_string_lossy().starts_with(&*prefix.to_string_lossy());
    let walk = WalkDir::new(prefix.parent().unwrap_or(root)).min_depth(1).max_depth(1).sort_by_file_name();
    for top in walk.into_iter().filter_entry(matches) {
        match top {
            // A walk follows a link only at its start. Current logs come first, in case the output is cut off.
            Ok(top) => WalkDir::new(top.path())
                .sort_by_key(|entry| {
                    (entry.path().to_string_lossy().contains(".log."), entry.file_name().to_owned())
                })
                .into_iter()
                .for_each(|entry| print_entry(root, entry)),
            Err(error) if error.io_error().is_some_and(|error| error.kind() == io::ErrorKind::NotFound) => {}
            error => print_entry(root, error),
        }
    }
}

fn print_entry(root: &Path, entry: Result<DirEntry, walkdir::Error>) {
    let path = match &entry {
        Ok(entry) if entry.file_type().is_dir() => return,
        Ok(entry) => entry.path().to_owned(),
        Err(error) => error.path().unwrap_or(root).to_owned(),
    };
    let relative = path.strip_prefix(root).unwrap_or(&path);
    let item = entry.map_err(io::Error::from).and_then(|_| read(&path, relative));
    let item = item.unwrap_or_else(|error| Item { failed: true, ..left_out(&error.to_string()) });
    let source = format!("/{}", relative.display());
    let item = Item { name: format!("files{source}"), source, ..item };
    println!("{}", serde_json::to_string(&item).expect("strings and numbers"));
}

fn left_out(reason: &str) -> Item {
    Item { note: Some(format!("left out: {reason}")), ..Item::default() }
}

fn read(path: &Path, relative: &Path) -> io::Result<Item> {
    let link = path.symlink_metadata()?;
    if link.is_symlink() && link.uid() != 0 {
        // Pacemaker's directories belong to hacluster, who could point at any of root's files.
        return Ok(left_out("a symbolic link that root does not own"));
    }
    let metadata = path.metadata()?;
    if !metadata.is_file() {
        return Ok(left_out("not a regular file"));
    }
    let is_log = relative.starts_with("var/log");
    let excess = metadata.len().saturating_sub(ITEM_BYTES_MAX as u64);
    if path
        .extension()
        .is_some_and(|extension| ["gz", "xz", "bz2", "zst"].iter().any(|known| extension == *known))
    {
        return Ok(left_out("compressed"));
    }
    if excess > 0 && !is_log {
        return Ok(Item { failed: true, ..left_out("too large") });
    }
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(excess))?;
    file.take(ITEM_BYTES_MAX as u64).read_to_end(&mut bytes)?;
    Ok(if is_log { log(&bytes, excess > 0) } else { configuration(relative, bytes) })
}

fn log(bytes: &[u8], is_tail: bool) -> Item {
    let text = String::from_utf8_lossy(bytes);
    // The first line of a tail may start in the middle of a secret.
    let text = if is_tail { text.split_once('\n').unwrap_or_default().1 } else { &text };
    let note = is_tail.then(|| format!("truncated to the last {} MiB", ITEM_BYTES_MAX >> 20));
    Item { text: Some(text.to_owned()), note, ..Item::default() }
}

fn configuration(relative: &Path, bytes: Vec<u8>) -> Item {
    let name = relative.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let is_binary = bytes.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace());
    if is_binary || relative.starts_with(POOL_STATE) || KEY_NAMES.iter().any(|part| name.contains(part)) {
        let key = if bytes.len() <= KEY_BYTES_MAX { bytes } else { Vec::new() };
        Item { key, ..left_out("a key or binary data") }
    } else if bytes.starts_with(b"#!") {
        left_out("a script, which may hold a password in any form")
    } else {
        Item { text: Some(String::from_utf8_lossy(&bytes).into_owned()), ..Item::default() }
    }
}
