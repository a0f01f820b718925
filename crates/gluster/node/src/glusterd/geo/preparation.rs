//! What `create push-pem` does at the secondary's site, with root's own SSH key.

use std::sync::Arc;

use anyhow::{Context, ensure};
use gluster_api::geo::Session;
use gluster_conf::options;
use observe::text::printable;

use super::link::Link;
use super::login::{Identity, Login};
use super::relay::protocol::{Reply, socket_path};
use super::{DIRECTORY, authorized_keys, key_commands, keys, tunnel};
use crate::glusterd::settings::Settings;

const SET_PATH: &str = "PATH=$PATH:/usr/sbin:/usr/local/sbin";

/// What `add_secret_pub` prints if it has nothing to remark.
const INSTALLED: &str = "Command executed successfully.";

/// The options beside which neither GlusterFS nor Lockstep allows `features.read-only`.
const WORM_OPTIONS: [&str; 2] = ["features.worm", "features.worm-file-level"];

pub struct Preparation<'a> {
    settings: &'a Settings,
    login: Arc<Login>,
    /// The public keys of the primary's servers.
    keys: String,
    /// What the relay has said to the account, if there is one.
    relay: Option<Reply>,
    /// All servers of the primary can use a relay.
    may_confine: bool,
}

/// One of `keys` that is on, according to the output of `gluster volume info`.
fn find_switched_on<'a>(info: &'a str, keys: &[&str]) -> Option<&'a str> {
    let pairs = info.lines().filter_map(|line| line.split_once(": "));
    let mut switched_on = pairs.filter(|(_, value)| options::boolean(value.trim()) == Some(true));
    switched_on.find(|(key, _)| keys.contains(key)).map(|(key, _)| key)
}

impl<'a> Preparation<'a> {
    /// Logs in, and changes nothing yet.
    pub fn begin(
        settings: &'a Settings,
        session: &Session,
        gateway: &str,
        may_confine: bool,
    ) -> anyhow::Result<Self> {
        let common = settings.directory.join(DIRECTORY).join(keys::COMMON_FILE);
        ensure!(
            common.exists(),
            "{} required for push-pem is not present. Please run \"gluster system:: execute gsec_create\"",
            common.display()
        );
        let keys = keys::read(&common)?;
        let login = Login::open(settings, session, gateway, Identity::Administrator)?;
        let relay = tunnel::probe(&login);
        Ok(Self { settings, login, keys, relay, may_confine })
    }

    fn is_refused(&self) -> bool {
        self.relay.as_ref().is_some_and(|reply| reply.outcome.is_err())
    }

    /// The keys for an account that the relay serves.
    fn relay_keys(&self, session: &Session) -> String {
        if self.may_confine && self.relay.as_ref().is_some_and(|reply| reply.is_pool_wide) {
            authorized_keys::confine(&self.keys, &socket_path(&session.secondary.volume))
        } else {
            self.keys.clone()
        }
    }

    /// Opens a link to examine the volumes. If root has to admit the account first, this leaves the keys for that.
    pub fn open_link(&self, session: &Session, volfile: &str) -> anyhow::Result<Link> {
        let opened = Link::through(&self.login, session, volfile);
        if opened.is_err() && self.is_refused() {
            self.leave_keys(session)?;
        }
        opened
    }

    /// Installs the keys, and makes the secondary read-only, as far as the account may. Returns what is left to say.
    pub fn complete(&self, session: &Session) -> anyhow::Result<Option<String>> {
        let is_root = session.secondary.user == "root";
        let mut remark = None;
        if is_root {
            remark = self.install_on_all_servers(session)?;
        } else {
            self.install_for_account(session)?;
        }
        Login::open(self.settings, session, &self.login.gateway, Identity::Session)
            .and_then(|login| tunnel::open(&login, session))
            .context(
                "The keys have been added to .ssh/authorized_keys, but do not work. Check sshd's \
                 AuthorizedKeysFile and its log",
            )?;
        if is_root {
            return Ok(key_commands::join([remark, self.make_read_only(session)?]));
        }
        Ok(Some(format!(
            "The session can log in only to {}, and has not made {volume} read-only.\n{}\nThen run there: gluster \
             volume set {volume} features.read-only on",
            self.login.gateway,
            keys::admission(session),
            volume = session.secondary.volume
        )))
    }

    /// Returns what the secondary's `gluster` has remarked, such as a server that it has skipped.
    fn install_on_all_servers(&self, session: &Session) -> anyhow::Result<Option<String>> {
        let file = format!("{DIRECTORY}/{}", keys::pushed_name(session));
        let script = format!(
            "set -e; {SET_PATH}; directory=$(gluster system:: getwd); cd \"$directory\"
             mkdir -p {DIRECTORY}; cat >{file}
             gluster system:: copy file /{file} >/dev/null
             gluster system:: execute add_secret_pub root {file}"
        );
        let printed = self.login.run(&script, &self.relay_keys(session)).with_context(|| {
            format!("Unable to install {file} on all servers of the secondary, from {}", self.login.gateway)
        })?;
        let remark = printed.lines().last().filter(|line| !line.is_empty() && *line != INSTALLED);
        Ok(remark.map(printable))
    }

    /// An account can change only its own files on the server to which it has logged in.
    fn install_for_account(&self, session: &Session) -> anyhow::Result<()> {
        self.leave_keys(session)?;
        let keys = if self.is_refused() { self.keys.clone() } else { self.relay_keys(session) };
        authorized_keys::install(&|script, input| self.login.run(script, input), &keys).with_context(|| {
            format!("Unable to install the keys for {} on {}", session.secondary.user, self.login.gateway)
        })
    }

    /// Leaves the keys in the account's home directory, where GlusterFS's set_geo_rep_pem_keys.sh looks for them.
    fn leave_keys(&self, session: &Session) -> anyhow::Result<()> {
        let name = keys::pushed_name(session);
        self.login.run(&format!("cat >{name}"), &self.relay_keys(session)).with_context(|| {
            format!("Unable to write ~{}/{name} on {}", session.secondary.user, self.login.gateway)
        })?;
        Ok(())
    }

    fn make_read_only(&self, session: &Session) -> anyhow::Result<Option<String>> {
        let volume = &session.secondary.volume;
        let gluster = |words: &str| {
            self.login.run(&format!("{SET_PATH}; gluster {words}"), "").with_context(|| {
                format!("The keys have been installed, but 'gluster {words}' fails on {}", self.login.gateway)
            })
        };
        let info = gluster(&format!("volume info {volume}"))?;
        if let Some(option) = find_switched_on(&info, &WORM_OPTIONS) {
            return Ok(Some(format!("{volume} has {option} on, so features.read-only stays off")));
        }
        // A pool without a majority refuses even a change that changes nothing.
        if find_switched_on(&info, &["features.read-only"]).is_none() {
            gluster(&format!("volume set {volume} features.read-only on"))?;
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::{WORM_OPTIONS, find_switched_on};

    #[test]
    fn worm_is_found_in_any_spelling_and_only_if_on() {
        let info = "Options Reconfigured:\nfeatures.worm: off\nfeatures.worm-files-deletable: on\n";
        assert_eq!(find_switched_on(info, &WORM_OPTIONS), None);
        let info = format!("{info}features.worm-file-level: enable\n");
        assert_eq!(find_switched_on(&info, &WORM_OPTIONS), Some("features.worm-file-level"));
    }
}
