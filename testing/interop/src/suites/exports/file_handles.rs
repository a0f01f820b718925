//! What an NFS server needs from a mount, checked without one: file handles and directory offsets that hold everywhere.

use super::site::{Site, Storage};

pub fn check(storage: Storage) -> anyhow::Result<String> {
    let site = Site::new("handles", storage)?;
    let _cloud = site.lab().cloud();
    site.boot_servers("This system", storage.servers())?;
    site.mount_storage()?;
    site.run_on(&["alpha", "bravo"], "remount_for_nfs")?;
    site.run("alpha", "handles create")?;
    site.run("alpha", "handles check_after_eviction")?;
    site.run("bravo", "handles check")?;
    site.run("alpha", "remount_for_nfs")?;
    site.run("alpha", "handles check")?;
    // By now both kernels have the inodes of the files that are deleted.
    let reuse = site.run("alpha", "handles delete_and_reuse")?;
    site.run_on(&["alpha", "bravo"], "handles check_deleted")?;
    site.run("bravo", "remount_for_nfs")?;
    site.run("bravo", "handles check_deleted")?;
    site.run("alpha", "handles begin_listing")?;
    site.run("bravo", "handles finish_listing")?;
    Ok(reuse)
}
