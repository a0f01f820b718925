//! Executes the `system::` commands that create, copy and install SSH keys on all servers of a pool.
//!
//! They skip a server that is down, and say so. A site that has lost a server must still be able to begin a session.

use anyhow::Context;
use gluster_api::{Refusal, outcome};
use gluster_engine::pool::Pool;

use super::participant::{GeoReply, GeoRequest};
use super::{DIRECTORY, accounts, authorized_keys, keys};
use crate::glusterd::peers::{PeerReply, PeerRequest};
use crate::glusterd::servers::Servers;
use crate::glusterd::settings::Settings;
use crate::glusterd::store_files;

pub struct KeyCommands<'a> {
    pub settings: &'a Settings,
    pub servers: &'a Servers,
    pub pool: &'a Pool,
}

struct Answers {
    replies: Vec<GeoReply>,
    /// Names the servers that have not answered.
    remark: Option<String>,
}

/// Joins the remarks that there are.
pub fn join(remarks: [Option<String>; 2]) -> Option<String> {
    remarks.into_iter().flatten().reduce(|first, second| format!("{first}\n{second}"))
}

impl KeyCommands<'_> {
    /// `gsec_create`.
    pub fn create(&self) -> anyhow::Result<Option<String>> {
        let Answers { replies, remark } = self.ask_all(&GeoRequest::OwnKey)?;
        let path = self.settings.directory.join(DIRECTORY).join(keys::COMMON_FILE);
        // The earlier file has the keys of the servers that are down.
        let mut all = if remark.is_some() && path.exists() { keys::read(&path)? } else { String::new() };
        if !all.is_empty() && !all.ends_with('\n') {
            all.push('\n');
        }
        for reply in replies {
            if let GeoReply::Key(key) = reply
                && !all.contains(&key)
            {
                all += &key;
            }
        }
        store_files::write_if_changed(&path, &all).with_context(|| path.display().to_string())?;
        Ok(join([Some(format!("Common secret pub file present at {}", path.display())), remark]))
    }

    /// `copy file`.
    pub fn copy(&self, file: String) -> anyhow::Result<Option<String>> {
        let keys = keys::read(&keys::path(&self.settings.directory, &file)?)?;
        Ok(self.ask_all(&GeoRequest::StoreKeys { file, keys })?.remark)
    }

    /// `add_secret_pub`. The file's name, which root has typed, decides to which volume the account is admitted.
    /// Its content may come from that account.
    pub fn authorize(&self, user: String, file: &str) -> anyhow::Result<Option<String>> {
        let path = keys::path(&self.settings.directory, file)?;
        let keys = keys::read(&path)?;
        authorized_keys::check(&keys).with_context(|| path.display().to_string())?;
        let names = self.pool.volumes.iter().map(|volume| volume.name.as_str());
        let named: Vec<&str> =
            names.filter(|name| user != "root" && keys::is_pushed_for(file, name)).collect();
        let (volume, ambiguity) = match named[..] {
            [] => (None, None),
            [volume] => (Some(volume.to_owned()), None),
            _ => {
                let remark = format!(
                    "The keys are installed, but the file's name fits the volumes {}. To admit {user} to one, add \
                     the line '{user} VOLUME' to {} on each server",
                    named.join(" and "),
                    accounts::path(self.settings).display()
                );
                (None, Some(remark))
            }
        };
        let answers = self.ask_all(&GeoRequest::AuthorizeKeys { user, keys, volume })?;
        Ok(join([ambiguity, answers.remark]))
    }

    fn ask_all(&self, request: &GeoRequest) -> anyhow::Result<Answers> {
        let servers = self.pool.peers.iter().map(|peer| peer.id);
        let mut replies = Vec::new();
        let mut silent = Vec::new();
        let mut failures = Vec::new();
        for (server, reply) in self.servers.request_all(servers, |_| PeerRequest::Geo(request.clone())) {
            let name = self.pool.peer(server).map(|peer| peer.name()).filter(|name| !name.is_empty());
            let name = name.unwrap_or("localhost");
            match reply {
                Ok(PeerReply::Geo(reply)) => replies.push(reply),
                Ok(PeerReply::Refused(why)) => failures.push(format!("{name}: {why}")),
                _ => silent.push(name),
            }
        }
        if !failures.is_empty() {
            let failure = Refusal(failures.join("\n"));
            if replies.is_empty() {
                return Err(failure.into());
            }
            return Err(outcome::partial("the other servers have carried it out", &failure).into());
        }
        let remark = (!silent.is_empty()).then(|| {
            format!(
                "Skipped, because down or running an earlier release: {}. Repeat the command when all servers are up",
                silent.join(", ")
            )
        });
        Ok(Answers { replies, remark })
    }
}
