//! A workload of POSIX file operations that checks its own results.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use fixtures::subprocess::output;
use rustix::fs::{FlockOperation, XattrFlags};

use super::shell;

/// An unprivileged uid and gid.
const USER: u32 = 1000;

/// Runs a self-checking workload of POSIX file operations in the root of a mount.
pub fn run_workload(root: &Path) -> anyhow::Result<()> {
    for part in [names, deep, many, unlinked, attributes, permissions, locks, sizes] {
        part(root)?;
    }
    for direct in ["0", "1"] {
        output(
            Command::new("fio")
                .args([
                    "--name=verify",
                    "--rw=randrw",
                    "--bs=4k",
                    "--size=8m",
                    "--verify=crc32c",
                    "--do_verify=1",
                ])
                .args(["--verify_state_save=0", "--ioengine=psync", "--fsync=64", "--direct", direct])
                .arg(format!("--filename=fio{direct}"))
                .current_dir(root),
        )?;
    }
    Ok(())
}

fn names(root: &Path) -> anyhow::Result<()> {
    fs::write(root.join("a"), "hello")?;
    fs::create_dir_all(root.join("d/e"))?;
    fs::hard_link(root.join("a"), root.join("d/b"))?;
    symlink("../a", root.join("d/s"))?;
    ensure!(fs::read_to_string(root.join("d/s"))? == "hello", "through a symbolic link");
    ensure!(fs::metadata(root.join("a"))?.nlink() == 2, "two names");
    fs::rename(root.join("a"), root.join("d/b2"))?;
    fs::rename(root.join("d"), root.join("f"))?;
    ensure!(fs::read_to_string(root.join("f/b"))? == "hello", "a file in a directory that was renamed");
    ensure!(fs::remove_dir(root.join("f")).is_err(), "a directory that is not empty stays");
    fs::remove_file(root.join("f/b2"))?;
    fs::remove_dir(root.join("f/e"))?;
    shell(root, "mkfifo pipe; mknod null c 1 3; echo x > null")?;
    ensure!(fs::metadata(root.join("pipe"))?.file_type().is_fifo(), "a pipe");
    Ok(())
}

/// Nests directories deeper than the kernel follows symbolic links, which is what directory handles are.
fn deep(root: &Path) -> anyhow::Result<()> {
    let mut path = root.to_owned();
    for _ in 0..60 {
        path.push("deep");
        fs::create_dir(&path)?;
    }
    fs::write(path.join("file"), "down here")?;
    ensure!(fs::read_to_string(path.join("file"))? == "down here", "60 directories down");
    Ok(())
}

fn many(root: &Path) -> anyhow::Result<()> {
    let directory = root.join("many");
    fs::create_dir(&directory)?;
    for number in 0..500 {
        File::create(directory.join(format!("file-{number}")))?;
    }
    let found = fs::read_dir(&directory)?.count();
    ensure!(found == 500, "{found} of 500 files are listed");
    fs::remove_dir_all(&directory)?;
    Ok(())
}

/// An open file must stay usable after it is unlinked.
fn unlinked(root: &Path) -> anyhow::Result<()> {
    let path = root.join("unlinked");
    let mut file = OpenOptions::new().read(true).write(true).create_new(true).open(&path)?;
    file.write_all(b"abc")?;
    fs::remove_file(&path)?;
    file.set_permissions(Permissions::from_mode(0o600))?;
    file.set_len(2)?;
    file.seek(SeekFrom::Start(0))?;
    let mut text = String::new();
    file.read_to_string(&mut text)?;
    ensure!(text == "ab", "`{text}` is in a file that has no name");
    Ok(())
}

fn attributes(root: &Path) -> anyhow::Result<()> {
    let path = root.join("attributes");
    let file = File::create(&path)?;
    rustix::fs::setxattr(&path, "user.key", b"value", XattrFlags::empty())?;
    let mut names = [0; 256];
    let length = rustix::fs::listxattr(&path, &mut names)?;
    ensure!(&names[..length] == b"user.key\0", "{:?}", String::from_utf8_lossy(&names[..length]));
    chown(&path, Some(USER), Some(USER + 1))?;
    file.set_permissions(Permissions::from_mode(0o4711))?;
    let then = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1000);
    file.set_times(fs::FileTimes::new().set_accessed(then).set_modified(then))?;
    let found = fs::metadata(&path)?;
    let attributes = (found.uid(), found.gid(), found.mode() & 0o7777, found.mtime());
    ensure!(attributes == (USER, USER + 1, 0o4711, 1000), "{attributes:?}");
    Ok(())
}

/// The brick must deny a user whatever the kernel would deny.
fn permissions(root: &Path) -> anyhow::Result<()> {
    fs::create_dir(root.join("theirs"))?;
    chown(root.join("theirs"), Some(USER), Some(USER))?;
    fs::write(root.join("secret"), "s")?;
    fs::set_permissions(root.join("secret"), Permissions::from_mode(0o600))?;
    let as_user = |script: &str| {
        let mut command = Command::new("sh");
        command.arg("-euc").arg(script).current_dir(root).uid(USER).gid(USER);
        output(&mut command)
    };
    as_user("echo mine > theirs/file")?;
    ensure!(fs::metadata(root.join("theirs/file"))?.uid() == USER, "a new file must belong to its creator");
    for script in ["cat secret", "echo x > new", "rm -f secret", "chmod 777 secret", "mv theirs/file ."] {
        ensure!(as_user(script).is_err(), "`{script}` must fail for an unprivileged user");
    }
    Ok(())
}

fn locks(root: &Path) -> anyhow::Result<()> {
    let path = root.join("locked");
    let first = File::create(&path)?;
    let second = File::open(&path)?;
    rustix::fs::flock(&first, FlockOperation::NonBlockingLockExclusive)?;
    ensure!(rustix::fs::flock(&second, FlockOperation::NonBlockingLockExclusive).is_err(), "a lock is held");
    rustix::fs::flock(&first, FlockOperation::Unlock)?;
    rustix::fs::flock(&second, FlockOperation::NonBlockingLockExclusive)?;
    Ok(())
}

fn sizes(root: &Path) -> anyhow::Result<()> {
    shell(
        root,
        "fallocate -l 1M size; test $(stat -c %s size) = 1048576
         fallocate -p -o 4096 -l 8192 size; truncate -s 5000 size; test $(stat -c %s size) = 5000
         df . > /dev/null",
    )?;
    Ok(())
}
