//! Completes the files that a session was overwriting, when its secondary is made writable.

use gluster_api::{Request, Volume, VolumeState};
use gluster_conf::options;
use gluster_connections::sites::Site;
use gluster_geo::Completion;
use observe::text::count;

use super::admin::GeoAdmin;
use super::{claims, now_s};

const READ_ONLY: &str = "features.read-only";

/// The number of files that an error names.
const REPORTED_MAX: usize = 10;

fn names_read_only(typed: &str) -> bool {
    options::key(typed) == Ok(READ_ONLY)
}

/// A volume that a command can open to clients' writes.
pub struct Opening {
    volume: String,
    was_read_only: bool,
}

impl GeoAdmin {
    /// Must precede the command.
    pub fn opened_by(&self, request: &Request) -> Option<Opening> {
        let pool = self.local.pool();
        let has_setting = |name: &str| {
            pool.volume(name).is_ok_and(|volume| options::value(&volume.options, READ_ONLY).is_some())
        };
        let (volume, is_meant) = match request {
            Request::Set { volume, options } => (volume, options.iter().any(|(key, _)| names_read_only(key))),
            Request::Reset { volume, key: Some(key) } if key != "all" => (volume, names_read_only(key)),
            Request::Reset { volume, .. } | Request::Start { volume, .. } => (volume, has_setting(volume)),
            _ => return None,
        };
        let was_read_only = options::is_on(&pool.volume(volume).ok()?.options, READ_ONLY);
        is_meant.then(|| Opening { volume: volume.clone(), was_read_only })
    }

    /// Follows the command. Returns what the administrator has to know.
    pub fn complete_failover(&self, Opening { volume: name, was_read_only }: &Opening) -> Option<String> {
        let pool = self.local.pool();
        let volume = pool.volume(name).ok()?;
        if volume.state != VolumeState::Started || options::is_on(&volume.options, READ_ONLY) {
            return None;
        }
        let is_untouched_copy =
            || claims::describe(&self.servers, volume).is_some_and(|it| it.foreign_write_s.is_none());
        match self.complete_files(volume, *was_read_only) {
            Ok(Completion { completed: 0, failures }) if failures.is_empty() => None,
            Ok(Completion { completed, failures }) if failures.is_empty() => Some(format!(
                "Completed {} that geo-replication was overwriting",
                count(completed as u64, "file")
            )),
            Ok(Completion { failures, .. }) => Some(format!(
                "Warning: geo-replication was overwriting {}, which may mix two versions:\n{}\nOnce you have checked \
                 them, remove /.lockstep-geo-moving/patches from the volume",
                count(failures.len() as u64, "file"),
                failures[..failures.len().min(REPORTED_MAX)].join("\n")
            )),
            Err(_) if !is_untouched_copy() => None,
            Err(why) => Some(format!(
                "Warning: cannot look for files that geo-replication has left half overwritten: {why}. If you can, \
                 remove the cause before clients write, and run: gluster volume set {name} {READ_ONLY} off"
            )),
        }
    }

    fn complete_files(&self, volume: &Volume, was_read_only: bool) -> Result<Completion, String> {
        let volfile = self.volfiles.client_volfile(&self.local.pool(), &volume.name, true);
        let site =
            Site::local(&volume.name, &volfile.ok_or("it has no volfile")?).map_err(|it| it.to_string())?;
        if let Some(outage) = site.outage() {
            return Err(outage);
        }
        site.run(gluster_geo::complete_files(site.file_system(), site.has_shards, was_read_only, &now_s))
    }
}
