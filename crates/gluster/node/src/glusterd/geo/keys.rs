//! The SSH keys with which a primary's servers log in to a secondary's, in the places where GlusterFS has them.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use gluster_api::geo::Session;

use super::accounts::{self, Account};
use super::{DIRECTORY, authorized_keys, shell};
use crate::glusterd::settings::Settings;

/// The public keys of all servers.
pub const COMMON_FILE: &str = "common_secret.pem.pub";

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The only program that a key may run. Lockstep runs none, but GlusterFS needs it after a hand-back.
const GSYNCD: [&str; 3] = [
    "/usr/libexec/glusterfs/gsyncd",
    "/usr/lib/x86_64-linux-gnu/glusterfs/gsyncd",
    "/usr/lib/aarch64-linux-gnu/glusterfs/gsyncd",
];

/// Creates this server's key if it has none, and returns its line for `authorized_keys`.
pub fn own_key(working_directory: &Path) -> anyhow::Result<String> {
    let secret = working_directory.join(DIRECTORY).join("secret.pem");
    let public = secret.with_extension("pem.pub");
    fs::create_dir_all(working_directory.join(DIRECTORY))?;
    if !secret.exists() {
        shell::run(Command::new("ssh-keygen").args(["-q", "-t", "ecdsa", "-N", "", "-f"]).arg(&secret), "")?;
    } else if !public.exists() {
        // Secondaries may know this key, so it must not be replaced.
        let derived = shell::run(Command::new("ssh-keygen").args(["-y", "-P", "", "-f"]).arg(&secret), "");
        fs::write(&public, derived.with_context(|| format!("{} is unusable: remove it", secret.display()))?)?;
    }
    let program = GSYNCD.iter().find(|path| Path::new(path).exists()).unwrap_or(&GSYNCD[0]);
    Ok(format!("command=\"{program}\" {}\n", read(&public)?.trim()))
}

/// The path of a file of public keys, from its name relative to the working directory.
pub fn path(working_directory: &Path, file: &str) -> anyhow::Result<PathBuf> {
    let name = file.trim_start_matches('/').strip_prefix(DIRECTORY).and_then(|rest| rest.strip_prefix('/'));
    let name = name.filter(|name| !name.contains('/') && name.ends_with(".pub"));
    let name =
        name.with_context(|| format!("{file}: Lockstep copies and installs only {DIRECTORY}/NAME.pub"))?;
    Ok(working_directory.join(DIRECTORY).join(name))
}

pub fn read(path: &Path) -> anyhow::Result<String> {
    let mut text = String::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text))
        .with_context(|| path.display().to_string())?;
    Ok(text)
}

/// The name under which `push-pem` leaves the primary's keys at the secondary's site.
pub fn pushed_name(session: &Session) -> String {
    format!("{}_{}_{COMMON_FILE}", session.primary, session.secondary.volume)
}

/// Whether `file` may be the [`pushed_name`] of a session to `volume`. Names with underscores can make it fit several.
pub fn is_pushed_for(file: &str, volume: &str) -> bool {
    file.ends_with(&format!("_{volume}_{COMMON_FILE}"))
}

/// Lets `keys` log in as `user` on this server, and admits that account to `volume`.
pub fn authorize(settings: &Settings, user: &str, keys: &str, volume: Option<&str>) -> anyhow::Result<()> {
    let account = Account::find(user)?;
    authorized_keys::install(&|script, input| account.run(script, input), keys)?;
    match volume {
        Some(volume) => accounts::admit(settings, &account.name, volume),
        None => Ok(()),
    }
}

/// Lets the keys that are confined to this server's relays forward ports, because GlusterFS has no relays.
pub fn release(settings: &Settings) {
    let files = fs::read_dir(settings.directory.join(DIRECTORY)).into_iter().flatten().flatten();
    let mut key_files = files.map(|file| file.path()).filter(|path| path.extension() == Some("pub".as_ref()));
    if !key_files.any(|path| read(&path).is_ok_and(|keys| authorized_keys::has_confined(&keys))) {
        return;
    }
    let users = accounts::admissions(settings).into_iter().map(|(user, _)| user);
    for user in users.chain(["root".to_owned()]) {
        let released = Account::find(&user)
            .and_then(|account| authorized_keys::release(&|script, input| account.run(script, input)));
        if let Err(error) = released {
            tracing::warn!("cannot let the geo-replication keys of {user} forward ports: {error:#}");
        }
    }
}

/// Tells how root admits the session's account on all servers of the secondary, once `push-pem` has left the keys.
pub fn admission(session: &Session) -> String {
    let user = &session.secondary.user;
    let name = pushed_name(session);
    format!(
        "To admit {user} on all servers, run as root on {}: install -D -t /var/lib/glusterd/{DIRECTORY} \
         ~{user}/{name} && \
         gluster system:: copy file /{DIRECTORY}/{name} && \
         gluster system:: execute add_secret_pub {user} {DIRECTORY}/{name}",
        session.secondary.host
    )
}

/// Tells what to do if the secondary does not accept the session's `key`.
pub fn remedy(session: &Session, key: &Path) -> String {
    let push = format!(
        "'gluster system:: execute gsec_create', and then 'gluster volume geo-replication {} {} create push-pem', \
         with 'force' if the session exists",
        session.primary, session.secondary
    );
    if !key.exists() {
        format!("This server has no such key. Run {push}")
    } else if session.secondary.user == "root" {
        format!("To install the key, run {push}")
    } else {
        format!("To install the key, run {push}. {}", admission(session))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_keys_names_its_volume() {
        let file = "geo-replication/data_copy_common_secret.pem.pub";
        assert_eq!(["copy", "data", "opy"].map(|volume| is_pushed_for(file, volume)), [true, false, false]);
    }
}
