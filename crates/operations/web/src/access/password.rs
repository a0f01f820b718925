//! The file with the password's Argon2 hash.

use std::fs::{self, File, Permissions};
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use argon2::Argon2;
use argon2::password_hash::PasswordHasher;
use argon2::password_hash::phc::PasswordHash;
use control::Role;
use os::atomic_file::{AtomicFile, Durability};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::error::Error;

const PASSWORD_CHARACTERS_MIN: usize = 8;
pub const PASSWORD_BYTES_MAX: usize = 256;
const FILE_BYTES_MAX: u64 = 1024;
const MEMORY_KIB_MAX: u32 = 256 << 10;

pub struct PasswordFile(PathBuf);

impl PasswordFile {
    pub fn new(path: PathBuf) -> Self {
        Self(path)
    }

    pub fn read(&self) -> Result<PasswordHash, Error> {
        let text = File::open(&self.0)
            .and_then(|file| io::read_to_string(file.take(FILE_BYTES_MAX)))
            .map_err(|why| Error::file(&self.0, why))?;
        let is_usable = |hash: &PasswordHash| {
            hash.algorithm.as_str() == "argon2id"
                && hash.hash.is_some()
                && hash.params.get_decimal("m").is_some_and(|kib| kib <= MEMORY_KIB_MAX)
        };
        (PasswordHash::new(text.trim()).ok().filter(is_usable)).ok_or_else(|| {
            Error::file(&self.0, format!("expected an Argon2id hash with m={MEMORY_KIB_MAX} or less"))
        })
    }

    pub fn set_from_input(&self) -> Result<(), Error> {
        let password = ask().map_err(|why| Error::Password(why.to_string()))?;
        if password.chars().count() < PASSWORD_CHARACTERS_MIN || password.len() > PASSWORD_BYTES_MAX {
            return Err(Error::Password(format!(
                "it needs at least {PASSWORD_CHARACTERS_MIN} characters, and at most {PASSWORD_BYTES_MAX} bytes"
            )));
        }
        let hash = Argon2::default()
            .hash_password(password.as_bytes())
            .map_err(|why| Error::Password(why.to_string()))?;
        self.write(&hash).map_err(|why| Error::file(&self.0, why))?;
        println!("The password's hash is in {}.", self.0.display());
        Ok(())
    }

    fn write(&self, hash: &PasswordHash) -> io::Result<()> {
        let path = std::path::absolute(&self.0)?;
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut staged = AtomicFile::create(&path, "new", 0o600)?;
        writeln!(staged.file(), "{hash}")?;
        // The unit's user is dynamic, so it can read the file only through the group.
        if let Some(gid) = Role::View.gid()
            && rustix::process::geteuid().is_root()
        {
            std::os::unix::fs::fchown(staged.file(), None, Some(gid))?;
            staged.file().set_permissions(Permissions::from_mode(0o640))?;
        }
        staged.commit(Durability::Synced)
    }
}

fn ask() -> io::Result<String> {
    if !io::stdin().is_terminal() {
        return read_line();
    }
    let password = read_hidden("New password: ")?;
    if read_hidden("Again: ")? != password {
        return Err(io::Error::other("the two entries differ"));
    }
    Ok(password)
}

fn read_hidden(prompt: &str) -> io::Result<String> {
    let saved = tcgetattr(io::stdin())?;
    let mut hidden = saved.clone();
    hidden.local_modes = (saved.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
    tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
    eprint!("{prompt}");
    let line = read_line();
    tcsetattr(io::stdin(), OptionalActions::Now, &saved)?;
    line
}

fn read_line() -> io::Result<String> {
    io::stdin()
        .lock()
        .take(2 * PASSWORD_BYTES_MAX as u64)
        .lines()
        .next()
        .transpose()
        .map(Option::unwrap_or_default)
}
