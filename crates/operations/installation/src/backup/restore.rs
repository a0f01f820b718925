//! Writes a backup's files, unless that would damage what the node has.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{PermissionsExt, fchown};
use std::path::Path;

use anyhow::{Context, ensure};

use super::accounts::Accounts;
use super::archive::Backup;
use super::contents::{CIB, Entry, POOL, is_shared};
use crate::system::remove_if_present;

#[derive(clap::Args, Default)]
pub struct Options {
    /// Also restore the CIB and the volumes' definitions; only for when no node has kept them
    #[arg(long)]
    pub shared: bool,
    /// Replace files that differ, and accept the backup of another host name
    #[arg(long)]
    pub force: bool,
}

/// Restores `backup` below `root`, and returns the report for the administrator. An interrupted run can be repeated.
pub fn run(backup: &Backup, root: &Path, host: &str, options: &Options) -> anyhow::Result<Vec<String>> {
    let (chosen, omitted): (Vec<_>, Vec<_>) = (backup.entries.iter())
        .map(|(path, entry)| (path.as_path(), entry))
        .partition(|(path, _)| options.shared || !is_shared(path));
    let has = |path: &str| chosen.iter().any(|(own, _)| own.starts_with(path));
    let has_pool = has("var/lib/glusterd/glusterd.info");
    check(backup, &chosen, root, host, options).context("nothing was restored")?;
    let raft = root.join(POOL).join("lockstep");
    if has_pool && raft.exists() {
        // The log of a glusterd that was started on the new system, with another UUID.
        fs::remove_dir_all(&raft).with_context(|| raft.display().to_string())?;
    }
    if has(CIB) {
        // Pacemaker would refuse the CIB over its checksum of the previous one.
        remove_if_present(&root.join(CIB).with_extension("xml.sig"))?;
    }
    let accounts = Accounts::of(root);
    let mut unknown = BTreeSet::new();
    for (path, entry) in &chosen {
        let [user, group] =
            [(&accounts[0], &entry.user), (&accounts[1], &entry.group)].map(|(known, name)| {
                known.id(name).or_else(|| {
                    unknown.insert(name);
                    None
                })
            });
        write(&root.join(path), entry, user, group)
            .with_context(|| format!("restoring /{}", path.display()))?;
    }
    let count = chosen.iter().filter(|(_, entry)| entry.contents.is_some()).count();
    let mut report = vec![format!("restored {count} files")];
    report.extend(
        unknown.iter().map(|name| format!("this node has no account {name:?}, so root owns its files")),
    );
    if omitted.iter().any(|(_, entry)| entry.contents.is_some()) {
        report.push("the CIB and the volumes come from the other nodes; if none has them, repeat this with --shared before you start a service".into());
    }
    if chosen
        .iter()
        .any(|(path, entry)| path.starts_with("var/lib/glusterd/vols") && entry.contents.is_some())
    {
        report.push("when glusterd runs on all servers, run `gluster adopt` on one".into());
    }
    Ok(report)
}

fn check(
    backup: &Backup,
    chosen: &[(&Path, &Entry)],
    root: &Path,
    host: &str,
    options: &Options,
) -> anyhow::Result<()> {
    ensure!(
        options.force || os::host::is_same_host(&backup.host, host),
        "this is {host}, and the backup is of {:?}; two nodes must not share an identity, but --force accepts it",
        backup.host
    );
    let differs = |path: &Path, entry: &Entry| {
        entry.contents.as_ref().is_some_and(|bytes| fs::read(root.join(path)).is_ok_and(|own| own != *bytes))
    };
    if let Some((path, identity)) = chosen.iter().find(|(path, _)| path.ends_with("glusterd/glusterd.info")) {
        let pool = root.join(POOL);
        let is_used =
            |name: &&str| fs::read_dir(pool.join(name)).is_ok_and(|mut files| files.next().is_some());
        ensure!(
            !["vols", "peers"].iter().any(is_used)
                || !(pool.join("lockstep/pool").exists() || differs(path, identity)),
            "this node has a GlusterFS pool, which a backup must not be mixed with. If that pool is damaged, move /{POOL} away \
             first. If only a file in /etc is, extract that one with tar"
        );
    }
    for (path, entry) in chosen {
        let is_directory = entry.contents.is_none();
        ensure!(
            !fs::metadata(root.join(path)).is_ok_and(|own| own.is_dir() != is_directory),
            "/{} is {} directory in the backup: move it away first",
            path.display(),
            if is_directory { "a" } else { "no" }
        );
    }
    let replaced = chosen.iter().filter(|(path, entry)| !options.force && differs(path, entry));
    let replaced = Vec::from_iter(replaced.map(|(path, _)| format!("/{}", path.display())));
    ensure!(replaced.is_empty(), "these files differ, and --force replaces them: {}", replaced.join(", "));
    Ok(())
}

/// Creates a directory that is missing, or replaces a file atomically. A link in a file's place is not followed.
fn write(path: &Path, entry: &Entry, user: Option<u32>, group: Option<u32>) -> anyhow::Result<()> {
    let parent = path.parent().context("it has no directory")?;
    fs::create_dir_all(parent)?;
    let finish = |file: &File| {
        fchown(file, user, group)?;
        file.set_permissions(PermissionsExt::from_mode(entry.mode))?;
        file.sync_all()
    };
    match &entry.contents {
        None if path.is_dir() => return Ok(()),
        None => fs::create_dir(path).and_then(|()| finish(&File::open(path)?))?,
        Some(bytes) => {
            let mut staged = tempfile::NamedTempFile::new_in(parent)?;
            staged.write_all(bytes)?;
            finish(staged.as_file())?;
            staged.persist(path)?;
        }
    }
    Ok(File::open(parent)?.sync_all()?)
}
