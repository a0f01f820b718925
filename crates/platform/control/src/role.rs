//! Access roles, and the groups that grant them to local users.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A level of access to a daemon. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// May read state and configuration, but no secrets.
    View,
    /// May start, stop and move configured services, but may make no request that names a path or a program,
    /// or that discards data.
    Operate,
    /// May make every request to the daemon, as root may.
    Admin,
}

impl Role {
    pub(crate) const ALL: [Self; 3] = [Self::View, Self::Operate, Self::Admin];

    /// The group whose members have this role.
    pub fn group(self) -> String {
        format!("lockstep-{self}")
    }

    /// Number of clients of this role that one socket serves at a time. Each role has its own slots.
    pub const fn clients_max(self) -> usize {
        match self {
            Self::View => 32,
            Self::Operate => 16,
            Self::Admin => 64,
        }
    }

    /// The largest request that is read from a client of this role.
    pub(crate) const fn request_bytes_max(self) -> u32 {
        match self {
            Self::View | Self::Operate => 64 << 10,
            Self::Admin => crate::FRAME_BYTES_MAX,
        }
    }

    /// The highest role that one of `gids` has according to `group_file`, a text in the format of group(5).
    pub(crate) fn of_groups(gids: &[u32], group_file: &str) -> Option<Self> {
        Self::ALL.into_iter().rfind(|role| role.gid_in(group_file).is_some_and(|gid| gids.contains(&gid)))
    }

    /// The id of the role's group, if this host has that group.
    pub fn gid(self) -> Option<u32> {
        self.gid_in(&String::from_utf8_lossy(&std::fs::read(crate::peer::GROUP_FILE).ok()?))
    }

    fn gid_in(self, group_file: &str) -> Option<u32> {
        let prefix = self.group() + ":";
        group_file.lines().find_map(|line| line.strip_prefix(&prefix))?.split(':').nth(1)?.parse().ok()
    }

    /// Advice for error messages on how a user can obtain this access role.
    pub(crate) fn advice(self) -> String {
        format!("run as root, or join the group (usermod -aG {} USER) and log in again", self.group())
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::View => "view",
            Self::Operate => "operate",
            Self::Admin => "admin",
        })
    }
}

/// The access rule for one request. A [`Role`] converts to this.
#[derive(Clone, Copy, Debug)]
pub struct Access {
    /// The lowest access role that a client of the control socket needs for this request.
    pub role: Role,
    /// Whether other daemons send this request periodically. Such a request is written to the audit log only
    /// when it is refused.
    pub is_periodic: bool,
}

impl From<Role> for Access {
    fn from(role: Role) -> Self {
        Self { role, is_periodic: false }
    }
}

#[cfg(test)]
mod tests {
    use super::Role;

    #[test]
    fn the_highest_group_decides() {
        let file = "lockstep-admins:x:5:\nlockstep-view:x:7:ann\nlockstep-operate:x:8:\nlockstep-admin:x::\n";
        assert_eq!(Role::of_groups(&[0, 5], file), None);
        assert_eq!(Role::of_groups(&[100, 7], file), Some(Role::View));
        assert_eq!(Role::of_groups(&[7, 8], file), Some(Role::Operate));
    }
}
