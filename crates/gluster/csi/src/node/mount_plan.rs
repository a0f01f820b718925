//! Which mount of the node a claim is bound from.

use crate::volume_id::VolumeId;

/// How much of a volume's name is in its mount's.
const NAME_BYTES_MAX: usize = 32;

pub struct MountPlan {
    claim: VolumeId,
    /// The mount's root is the claim's directory, and not the volume's.
    mounts_directory: bool,
    options: String,
    is_exclusive: bool,
}

impl MountPlan {
    pub fn new(claim: &VolumeId, mounts_directory: bool, options: String) -> Self {
        Self { claim: claim.clone(), mounts_directory, options, is_exclusive: false }
    }

    /// A mount for this claim alone, which keeps out other nodes.
    pub fn exclusive(self) -> Self {
        // An option cannot name a path with these characters.
        let is_unspeakable = self.claim.names().iter().any(|name| name.contains([',', '"']));
        Self { mounts_directory: self.mounts_directory || is_unspeakable, is_exclusive: true, ..self }
    }

    pub const fn claim(&self) -> &VolumeId {
        &self.claim
    }

    /// The mount's root.
    pub fn top(&self) -> VolumeId {
        if self.mounts_directory { self.claim.clone() } else { self.claim.whole_volume() }
    }

    /// The names on the way from the mount's root to the claim.
    pub fn below(&self) -> &[String] {
        if self.mounts_directory { &[] } else { self.claim.names() }
    }

    /// The options for `mount.glusterfs`.
    pub fn options(&self) -> String {
        if self.is_exclusive {
            format!("{},exclusive={}", self.options, self.below().join("/"))
        } else {
            self.options.clone()
        }
    }

    /// The name of the mount's directory. Later releases must give the same plan the same name.
    pub fn name(&self) -> String {
        let top = self.top();
        format!("{:.NAME_BYTES_MAX$}-{}", top.volume(), crate::digest(&format!("{top}\0{}", self.options())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(id: &str) -> MountPlan {
        MountPlan::new(&VolumeId::parse(id).unwrap(), false, "noatime".to_owned())
    }

    #[test]
    fn claims_share_a_mount_unless_they_exclude_other_nodes() {
        assert_eq!(plan("data/a").name(), plan("data/b").name());
        assert_ne!(plan("data/a").exclusive().name(), plan("data/b").exclusive().name());
        assert_eq!(plan("data/a/b#label").exclusive().options(), "noatime,exclusive=a/b");
    }

    #[test]
    fn a_directory_cannot_pass_for_an_option() {
        let plan = plan("data/a,suid").exclusive();
        assert_eq!(
            (plan.top().path(), plan.options()),
            ("data/a,suid".to_owned(), "noatime,exclusive=".to_owned())
        );
    }
}
