//! Copies what a mount's daemon needs from the plug-in's container to the node, where it outlives the container.
//!
//! The daemon so depends on nothing in the node's operating system, not even on its C library.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use os::atomic_file::{self, Durability};
use rustix::fs::{CWD, RenameFlags};

use crate::errors::about;

/// The program's path below `/usr`.
pub const PROGRAM: &str = "bin/lockstep";

/// The file below `/usr` with the program's version.
const RELEASE: &str = "release";

/// The files that a daemon reads again for each connection.
const SETTINGS: [&str; 6] = [
    "etc/hosts",
    "etc/resolv.conf",
    "etc/ssl/glusterfs.ca",
    "etc/ssl/glusterfs.key",
    "etc/ssl/glusterfs.pem",
    "var/lib/glusterd/secure-access",
];

/// Makes the settings in `files` equal to this process's.
pub fn copy_settings(files: &Path) -> io::Result<()> {
    mirror(Path::new("/"), files)
}

fn mirror(from: &Path, to: &Path) -> io::Result<()> {
    let copy = |name: &str| {
        let wanted = read(&from.join(name))?;
        let copy = to.join(name);
        copy.parent().map_or(Ok(()), fs::create_dir_all)?;
        match wanted {
            _ if wanted == read(&copy)? => Ok(()),
            Some(bytes) => atomic_file::replace(&copy, &bytes, 0o600, Durability::Unsynced),
            None => fs::remove_file(copy),
        }
    };
    let each = SETTINGS
        .map(|name| copy(name).map_err(about(format_args!("cannot copy /{name} to {}", to.display()))));
    each.into_iter().collect()
}

fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// The version of the program in `files`, if it is later than this one.
pub fn later_release(files: &Path) -> Option<String> {
    let numbers =
        |version: &str| Vec::from_iter(version.split(['.', '-']).map_while(|part| part.parse::<u32>().ok()));
    let installed = fs::read_to_string(files.join("usr").join(RELEASE)).ok();
    installed.filter(|version| numbers(version) > numbers(env!("CARGO_PKG_VERSION")))
}

/// Puts this program and its libraries into `files`, unless they are there. Calls `before_change` if they are not.
///
/// They are exchanged in one step, because a worker may be restarted at any time. Nothing is synced: after a power cut
/// no daemon runs, and the comparison finds what was lost.
pub fn install_program(files: &Path, before_change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let install = || {
        let current = files.join("usr");
        let next = files.join("usr.other");
        let parts = parts()?;
        if parts.iter().all(|(source, name)| have_same_bytes(source, &current.join(name)).unwrap_or(false)) {
            return Ok(());
        }
        if next.exists() {
            fs::remove_dir_all(&next)?;
        }
        for (source, name) in &parts {
            let copy = next.join(name);
            copy.parent().map_or(Ok(()), fs::create_dir_all)?;
            fs::copy(source, copy)?;
        }
        fs::write(next.join(RELEASE), env!("CARGO_PKG_VERSION"))?;
        fs::create_dir_all(&current)?;
        before_change()?;
        rustix::fs::renameat_with(CWD, &next, CWD, &current, RenameFlags::EXCHANGE)?;
        fs::remove_dir_all(next)
    };
    install().map_err(about(format_args!("cannot install the program in {}", files.display())))
}

/// The program and its libraries, each with its path below `/usr`.
fn parts() -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let program = std::env::current_exe()?;
    // The dynamic linker lists the libraries in place of running the program, as for ldd(1).
    let listing =
        Command::new(&program).arg("--version").env("LD_TRACE_LOADED_OBJECTS", "1").output()?.stdout;
    let listing = String::from_utf8_lossy(&listing);
    let libraries = listing.split_whitespace().filter_map(|word| {
        Some((PathBuf::from(word), PathBuf::from(word.strip_prefix("/usr/").or(word.strip_prefix('/'))?)))
    });
    Ok(libraries.chain([(program, PROGRAM.into())]).collect())
}

fn have_same_bytes(one: &Path, other: &Path) -> io::Result<bool> {
    use io::BufRead;
    let open = |path| fs::File::open(path).map(|file| io::BufReader::with_capacity(1 << 16, file));
    let mut one = open(one)?;
    let mut other = open(other)?;
    loop {
        let left = one.fill_buf()?;
        let right = other.fill_buf()?;
        let bytes = left.len().min(right.len());
        if bytes == 0 || left[..bytes] != right[..bytes] {
            return Ok(left.is_empty() && right.is_empty());
        }
        one.consume(bytes);
        other.consume(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_follow_their_source() {
        let from = tempfile::tempdir().unwrap();
        let to = tempfile::tempdir().unwrap();
        let key = "etc/ssl/glusterfs.key";
        fs::create_dir_all(from.path().join("etc/ssl")).unwrap();
        for text in [Some("first"), Some("renewed"), None] {
            let source = from.path().join(key);
            text.map_or_else(|| fs::remove_file(&source), |text| fs::write(&source, text)).unwrap();
            mirror(from.path(), to.path()).unwrap();
            assert_eq!(fs::read_to_string(to.path().join(key)).ok().as_deref(), text);
        }
    }

    #[test]
    fn only_a_different_program_is_installed() {
        let files = tempfile::tempdir().unwrap();
        let changes = || {
            let mut has_changed = false;
            let note = || {
                has_changed = true;
                Ok(())
            };
            install_program(files.path(), note).unwrap();
            has_changed
        };
        assert_eq!([changes(), changes()], [true, false]);
        fs::File::options()
            .write(true)
            .open(files.path().join("usr").join(PROGRAM))
            .unwrap()
            .set_len(1 << 16)
            .unwrap();
        assert_eq!([changes(), changes()], [true, false]);
        assert_eq!(later_release(files.path()), None);
        fs::write(files.path().join("usr").join(RELEASE), "0.100.0").unwrap();
        assert_eq!(later_release(files.path()).unwrap(), "0.100.0");
    }
}
