//! A CIB in a file, which Pacemaker's tools use instead of the cluster's if the environment names one.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use cluster_cib::Element;

use super::{stored, version};
use crate::daemon::RequestError;

const SHADOW_DIRECTORY: &str = "/var/lib/pacemaker/cib";

static CHOSEN: OnceLock<PathBuf> = OnceLock::new();

/// Makes this process work on a file that its command line names.
pub fn use_file(path: &Path) {
    CHOSEN.get_or_init(|| path.to_owned());
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// The name in `CIB_shadow`, which stays set for a whole shell.
pub fn shadow() -> Option<String> {
    variable("CIB_shadow").map(|name| name.to_string_lossy().into_owned())
}

/// The file that the command line, `CIB_shadow` or `CIB_file` selects.
pub fn file() -> Option<PathBuf> {
    let shadow = shadow().map(|name| shadow_file(&name));
    CHOSEN.get().cloned().or(shadow).or_else(|| variable("CIB_file").map(PathBuf::from))
}

/// The file of the shadow CIB with this name.
pub fn shadow_file(name: &str) -> PathBuf {
    let directory = variable("CIB_shadow_dir").unwrap_or_else(|| SHADOW_DIRECTORY.into());
    Path::new(&directory).join(format!("shadow.{name}"))
}

/// `CIB_port` selects another cluster, so the local one must not be changed in its place.
pub(super) fn refuse_remote() -> Result<(), RequestError> {
    match variable("CIB_port") {
        Some(_) if file().is_none() => {
            Err(RequestError::Unsupported("remote administration (CIB_port)".to_owned()))
        }
        _ => Ok(()),
    }
}

fn file_error(path: &Path, why: &dyn std::fmt::Display) -> RequestError {
    RequestError::File { path: path.to_owned(), reason: why.to_string() }
}

pub(super) fn load(path: &Path) -> Result<Element, RequestError> {
    let bytes = std::fs::read(path).map_err(|why| file_error(path, &why))?;
    let mut cib = Element::from_bytes(&bytes).map_err(|why| file_error(path, &why))?;
    if cib.name != "cib" {
        return Err(file_error(path, &format!("expected a <cib>, found <{}>", cib.name)));
    }
    cib.child_mut("status");
    Ok(cib)
}

/// A CIB file that is locked against other changes.
pub(super) struct CibFile {
    path: PathBuf,
    cib: Element,
    _lock: File,
}

impl CibFile {
    pub(super) fn lock(path: &Path) -> Result<Self, RequestError> {
        let lock = File::open(path).map_err(|why| file_error(path, &why))?;
        lock.lock().map_err(|why| file_error(path, &why))?;
        Ok(Self { path: path.to_owned(), cib: load(path)?, _lock: lock })
    }

    pub(super) fn cib(&self) -> &Element {
        &self.cib
    }

    /// Writes `changed` with a higher version. The file is overwritten, not replaced, because pcs keeps it open.
    pub(super) fn store(self, mut changed: Element) -> Result<(), RequestError> {
        if changed.to_string() == self.cib.to_string() {
            return Ok(());
        }
        let [admin_epoch, epoch, updates] = version(&self.cib);
        let is_raised = version(&changed)[..2] > [admin_epoch, epoch][..];
        if is_raised || stored(&changed) == stored(&self.cib) {
            changed.set("num_updates", updates.saturating_add(1).to_string());
        } else {
            changed.set("epoch", epoch.saturating_add(1).to_string());
            changed.set("num_updates", "0");
        }
        overwrite(&self.path, changed.to_string().as_bytes()).map_err(|why| file_error(&self.path, &why))
    }
}

/// Gives a file new contents and keeps its inode. A whole copy lies beside it meanwhile, and stays if that fails.
fn overwrite(path: &Path, contents: &[u8]) -> io::Result<()> {
    let path = path.canonicalize()?;
    let file = File::options().write(true).open(&path)?;
    let mut copy = tempfile::Builder::new()
        .prefix(&path.with_added_extension("new-").file_name().unwrap_or_default())
        .tempfile_in(path.parent().unwrap_or(&path))?;
    copy.as_file_mut().write_all(contents)?;
    copy.as_file().sync_all()?;

    // The part beyond the present end comes first, so that a full disk leaves the present contents as they are.
    let length = file.metadata()?.len();
    let (head, tail) = contents.split_at(contents.len().min(usize::try_from(length).unwrap_or(usize::MAX)));
    if let Err(why) = file.write_all_at(tail, length) {
        file.set_len(length)?;
        return Err(why);
    }
    let finish = || {
        file.write_all_at(head, 0)?;
        file.set_len(contents.len() as u64)?;
        file.sync_all()
    };
    finish().map_err(|why| {
        copy.disable_cleanup(true);
        io::Error::other(format!(
            "{why}; it may be damaged, and {} has the changed CIB",
            copy.path().display()
        ))
    })
}
