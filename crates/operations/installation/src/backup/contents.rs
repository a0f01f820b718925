//! Which files a backup has.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, bail, ensure};
use walkdir::WalkDir;

use super::accounts::Accounts;

pub const POOL: &str = "var/lib/glusterd";

pub const CIB: &str = "var/lib/pacemaker/cib/cib.xml";

const GLUSTERD_VOL: &str = "etc/glusterfs/glusterd.vol";

/// The files and directories that belong to one node.
const OWN: [&str; 26] = [
    "etc/cluster",
    "etc/corosync",
    "etc/default/dlm",
    "etc/default/lockstep-metrics",
    "etc/default/lockstep-web",
    "etc/default/sbd",
    "etc/dlm",
    "etc/drbd.conf",
    "etc/drbd.d",
    GLUSTERD_VOL,
    "etc/lockstep",
    "etc/pacemaker",
    "etc/ssl/glusterfs.ca",
    "etc/ssl/glusterfs.key",
    "etc/ssl/glusterfs.pem",
    "etc/sysconfig/dlm",
    "etc/sysconfig/sbd",
    "usr/lib/ssl/glusterfs.ca",
    "usr/lib/ssl/glusterfs.key",
    "usr/lib/ssl/glusterfs.pem",
    "var/lib/glusterd/geo-replication",
    "var/lib/glusterd/glusterd.info",
    "var/lib/glusterd/groups",
    "var/lib/glusterd/hooks",
    "var/lib/glusterd/peers",
    "var/lib/glusterd/secure-access",
];

/// Those that all nodes have in common, and that the other nodes may have changed since.
const SHARED: [&str; 3] = [CIB, "var/lib/glusterd/options", "var/lib/glusterd/vols"];

/// The limit for all files together.
pub const BYTES_MAX: u64 = 256 << 20;

/// How often the files are read, at most, to get the same result twice.
const READINGS_MAX: usize = 5;

/// Files and directories by their paths, relative to the root directory.
pub type Entries = BTreeMap<PathBuf, Entry>;

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Entry {
    /// The permission bits, without those that set an id.
    pub mode: u32,
    pub user: String,
    pub group: String,
    /// `None` for a directory.
    pub contents: Option<Vec<u8>>,
}

pub fn is_shared(path: &Path) -> bool {
    SHARED.iter().any(|shared| path.starts_with(shared))
}

/// Whether a backup may have this path.
pub fn is_known(path: &Path) -> bool {
    path.components().all(|component| matches!(component, Component::Normal(_)))
        && (is_shared(path) || OWN.iter().any(|own| path.starts_with(own)))
}

/// Reads the configuration below `root`. Returns it with warnings about what is left out.
pub fn collect(root: &Path) -> anyhow::Result<(Entries, Vec<String>)> {
    // glusterd replaces a volume's files one by one.
    let mut previous = read(root);
    for _ in 1..READINGS_MAX {
        match (previous, read(root)) {
            (Ok(first), Ok(second)) if first == second => return Ok(second),
            (_, latest) => previous = latest,
        }
    }
    previous?;
    bail!("the configuration keeps changing: try again")
}

fn read(root: &Path) -> anyhow::Result<(Entries, Vec<String>)> {
    let [users, groups] = Accounts::of(root);
    let mut entries = Entries::new();
    let mut warnings = Vec::new();
    let mut room = BYTES_MAX;
    for top in OWN.iter().chain(&SHARED).map(|path| root.join(path)).filter(|path| path.exists()) {
        for found in WalkDir::new(top).follow_links(true).sort_by_file_name() {
            let path = match found {
                Ok(found) => found.into_path(),
                Err(error) if error.path().is_some_and(Path::is_symlink) => {
                    warnings.push(format!("a link is left out: {error}"));
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            let file = fs::metadata(&path).with_context(|| path.display().to_string())?;
            let contents = match file.is_dir() {
                true => None,
                false if file.is_file() => Some(read_file(&path, &mut room)?),
                false => {
                    warnings.push(format!("{} is left out, because it is not a file", path.display()));
                    continue;
                }
            };
            let user = users.name(file.uid());
            let group = groups.name(file.gid());
            let entry = Entry { mode: file.mode() & 0o777, user, group, contents };
            entries.insert(path.strip_prefix(root)?.to_owned(), entry);
        }
    }
    if let Some(directory) = working_directory(&entries).filter(|own| *own != Path::new("/").join(POOL)) {
        warnings.push(format!("glusterd's working directory {} is left out", directory.display()));
    }
    Ok((entries, warnings))
}

fn read_file(path: &Path, room: &mut u64) -> anyhow::Result<Vec<u8>> {
    let mut contents = Vec::new();
    let size = File::open(path)
        .and_then(|file| file.take(*room + 1).read_to_end(&mut contents))
        .with_context(|| path.display().to_string())? as u64;
    ensure!(size <= *room, "with {}, the configuration exceeds {} MiB", path.display(), BYTES_MAX >> 20);
    *room -= size;
    Ok(contents)
}

fn working_directory(entries: &Entries) -> Option<PathBuf> {
    let text = String::from_utf8_lossy(entries.get(Path::new(GLUSTERD_VOL))?.contents.as_ref()?);
    text.lines().find_map(|line| match Vec::from_iter(line.split_whitespace())[..] {
        ["option", "working-directory", directory] => Some(directory.into()),
        _ => None,
    })
}
