//! The accounts of a secondary's server, and the volumes to which root has admitted them.
//!
//! On such a volume, the relay lends an account this server's certificate and the volume's password.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, bail};

use super::{DIRECTORY, shell};
use crate::glusterd::settings::Settings;
use crate::glusterd::store_files;

pub struct Account {
    pub name: String,
    uid: u32,
    gid: u32,
    home: PathBuf,
}

impl Account {
    pub fn find(user: &str) -> anyhow::Result<Self> {
        let entry = shell::run(Command::new("getent").args(["passwd", "--", user]), "");
        let entry = entry.with_context(|| format!("there is no user {user}"))?;
        let [name, _, uid, gid, _, home, ..] = entry.split(':').collect::<Vec<_>>()[..] else {
            bail!("getent has printed {entry:?}")
        };
        Ok(Self { name: name.to_owned(), uid: uid.parse()?, gid: gid.parse()?, home: home.into() })
    }

    /// Runs a script as this user, in its home directory. The user could have put a symbolic link there, which
    /// root must not follow.
    pub fn run(&self, script: &str, input: &str) -> anyhow::Result<String> {
        let mut command = Command::new("sh");
        command.args(["-c", script]).uid(self.uid).gid(self.gid).current_dir(&self.home);
        shell::run(&mut command, input)
            .with_context(|| format!("as {} in {}", self.name, self.home.display()))
    }
}

/// The file with a line `USER VOLUME` for each admission.
pub fn path(settings: &Settings) -> PathBuf {
    settings.directory.join(DIRECTORY).join("accounts")
}

/// The pairs of a user and a volume, with those of GlusterFS's mount broker in glusterd.vol.
pub fn admissions(settings: &Settings) -> Vec<(String, String)> {
    let text = store_files::text(&path(settings)).unwrap_or_default();
    let own = text.lines().filter_map(|line| line.split_once(' '));
    let own = own.map(|(user, volume)| (user.to_owned(), volume.trim().to_owned()));
    own.chain(settings.geo_accounts.iter().cloned()).collect()
}

pub fn is_admitted(settings: &Settings, uid: u32, volume: &str) -> bool {
    let is_caller = |user: &str| Account::find(user).is_ok_and(|account| account.uid == uid);
    admissions(settings).iter().any(|(user, own)| own == volume && is_caller(user))
}

pub fn admit(settings: &Settings, user: &str, volume: &str) -> anyhow::Result<()> {
    let path = path(settings);
    let context = || path.display().to_string();
    let text = if path.exists() { store_files::text(&path).with_context(context)? } else { String::new() };
    let line = format!("{user} {volume}");
    let lines = text.lines().filter(|old| *old != line).chain([line.as_str()]);
    let text: String = lines.flat_map(|line| [line, "\n"]).collect();
    fs::create_dir_all(settings.directory.join(DIRECTORY)).with_context(context)?;
    store_files::write_if_changed(&path, &text).with_context(context)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_is_admitted_only_to_its_volumes() {
        let directory = tempfile::tempdir().unwrap();
        let words = [
            format!("working-directory={}", directory.path().display()),
            "mountbroker-geo-replication.daemon=a,b".to_owned(),
        ];
        let settings = Settings::read(&directory.path().join("absent"), &words).unwrap();
        for _ in 0..2 {
            admit(&settings, "nobody", "c").unwrap();
        }
        assert_eq!(fs::read_to_string(path(&settings)).unwrap(), "nobody c\n");
        let volumes = |user: &str| {
            let uid = Account::find(user).unwrap().uid;
            ["a", "b", "c", "d"].map(|volume| is_admitted(&settings, uid, volume))
        };
        assert_eq!(volumes("daemon"), [true, true, false, false]);
        assert_eq!(volumes("nobody"), [false, false, true, false]);
    }
}
