//! Applies the `volume quota` commands.

use gluster_api::quota::{DEEM_STATFS, INODE_QUOTA, LimitKind, QUOTA, QuotaRecord};
use gluster_api::{Refusal, Volume};
use gluster_conf::options;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Pool;
use super::set::replace;

/// The options that `volume quota` sets, without `features.`. Disabling quota resets them.
const TUNABLES: [&str; 4] = ["soft-timeout", "hard-timeout", "alert-time", "default-soft-limit"];

/// The part of a `volume quota` command that changes the pool's configuration.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum QuotaChange {
    Enable,
    EnableObjects,
    Disable,
    /// Records that the directory with this gfid has a limit.
    AddLimit(Uuid, LimitKind),
    RemoveLimit(Uuid, LimitKind),
    /// Sets the option `features.NAME`.
    Set {
        name: String,
        value: String,
    },
}

impl Pool {
    pub(super) fn change_quota(&mut self, name: &str, change: &QuotaChange) -> Result<(), Refusal> {
        match change {
            QuotaChange::Enable => self.change_volume(name, enable),
            QuotaChange::EnableObjects => self.change_volume(name, enable_objects),
            QuotaChange::Disable => self.change_volume(name, disable),
            QuotaChange::Set { name: option, value } => {
                self.change_volume(name, |volume| set(volume, option, value))
            }
            // As in GlusterFS, limits have a version of their own, and leave the volume's unchanged.
            QuotaChange::AddLimit(gfid, kind) => list_limit(self.volume_mut(name)?, *gfid, *kind, true),
            QuotaChange::RemoveLimit(gfid, kind) => list_limit(self.volume_mut(name)?, *gfid, *kind, false),
        }
    }
}

fn enable(volume: &mut Volume) -> Result<(), Refusal> {
    volume.require_started_for_quota()?;
    if volume.has_quota() {
        return Refusal::new("Quota is already enabled");
    }
    for key in [QUOTA, INODE_QUOTA, DEEM_STATFS] {
        replace(&mut volume.options, key, "on");
    }
    let xattr_version = volume.quota_version().saturating_add(1);
    volume.quota = Some(QuotaRecord { xattr_version, ..QuotaRecord::default() });
    Ok(())
}

fn enable_objects(volume: &mut Volume) -> Result<(), Refusal> {
    volume.require_quota(LimitKind::Usage)?;
    if volume.has_inode_quota() {
        return Refusal::new("Inode Quota is already enabled");
    }
    replace(&mut volume.options, INODE_QUOTA, "on");
    Ok(())
}

fn disable(volume: &mut Volume) -> Result<(), Refusal> {
    volume.require_quota(LimitKind::Usage)?;
    for key in [QUOTA, INODE_QUOTA] {
        replace(&mut volume.options, key, "off");
    }
    let is_tunable = |key: &str| key.strip_prefix("features.").is_some_and(|name| TUNABLES.contains(&name));
    volume.options.retain(|(key, _)| key != DEEM_STATFS && !is_tunable(key));
    volume.quota = Some(QuotaRecord { xattr_version: volume.quota_version(), ..QuotaRecord::default() });
    Ok(())
}

fn set(volume: &mut Volume, name: &str, value: &str) -> Result<(), Refusal> {
    volume.require_quota(LimitKind::Usage)?;
    let key = format!("features.{name}");
    let option = options::all().find(|option| option.key == key && TUNABLES.contains(&name));
    option.ok_or_else(|| Refusal(format!("Invalid quota option : {name}")))?.check(value)?;
    replace(&mut volume.options, &key, value);
    Ok(())
}

fn list_limit(volume: &mut Volume, gfid: Uuid, kind: LimitKind, is_listed: bool) -> Result<(), Refusal> {
    volume.require_quota(kind)?;
    let Some(record) = &mut volume.quota else {
        return Refusal::new("The volume's usage has not been counted: disable quota and enable it again");
    };
    let limit = (gfid, kind);
    if record.limits.contains(&limit) != is_listed {
        record.limits.retain(|other| *other != limit);
        record.limits.extend(is_listed.then_some(limit));
        record.conf_version = record.conf_version.wrapping_add(1);
    }
    Ok(())
}
