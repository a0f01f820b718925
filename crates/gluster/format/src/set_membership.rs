//! What a brick tells a client about its replica or disperse set, in Lockstep's keys of the reply to SETVOLUME.
//!
//! The remaining bricks record no changes for one that has left their set. If that one runs under a former
//! configuration, it passes for current, and a client with a former volfile would heal its old files over the new ones.

use crate::dict::{Dict, Value};

const VERSION_KEY: &str = "lockstep.set.version";
const BRICK_KEY: &str = "lockstep.set.brick";
const MEMBERS_KEY: &str = "lockstep.set.members";

/// A set as one of its bricks knows it. Bricks are named `HOST:PATH`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SetMembership {
    /// The version of the volume from which the set has had these members.
    pub version: u32,
    pub brick: String,
    pub members: Vec<String>,
}

impl SetMembership {
    /// Whether this brick knows that the brick of `other` has left their set.
    pub fn has_lost(&self, other: &Self) -> bool {
        self.version > other.version
            && other.members.contains(&self.brick)
            && !self.members.contains(&other.brick)
    }

    pub fn to_pairs(&self) -> [(&'static str, Value<'static>); 3] {
        [
            (VERSION_KEY, Value::Int(self.version.into())),
            (BRICK_KEY, Value::text(&self.brick)),
            (MEMBERS_KEY, Value::text(self.members.join("\n"))),
        ]
    }

    /// Returns `None` for the reply of GlusterFS or an earlier release.
    pub fn from_reply(reply: &Dict<'_>) -> Option<Self> {
        let text = |key: &str| str::from_utf8(reply.text(key)?).ok();
        Some(Self {
            version: reply.number(VERSION_KEY)?.try_into().ok()?,
            brick: text(BRICK_KEY)?.to_owned(),
            members: text(MEMBERS_KEY)?.lines().map(str::to_owned).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::SetMembership;
    use crate::dict::Dict;

    fn membership(version: u32, brick: &str, members: &str) -> SetMembership {
        SetMembership { version, brick: brick.into(), members: members.split(' ').map(Into::into).collect() }
    }

    #[test]
    fn only_a_later_version_of_the_same_set_excludes_a_brick() {
        let former = membership(1, "b", "a b c");
        assert!(membership(2, "a", "a d c").has_lost(&former));
        assert!(membership(2, "a", "a").has_lost(&former));
        assert!(!membership(2, "a", "a b").has_lost(&former));
        assert!(!membership(2, "x", "x y z").has_lost(&former));
        // A brick that has missed the arrival of a replica does not exclude it.
        assert!(!former.has_lost(&membership(2, "d", "a b c d")));
    }

    #[test]
    fn a_membership_survives_the_wire() {
        let sent = membership(7, "b:/x", "a:/x b:/x");
        let bytes = Dict::from_iter(sent.to_pairs().map(|(key, value)| (key.as_bytes(), value))).serialize();
        assert_eq!(SetMembership::from_reply(&Dict::deserialize(&bytes).unwrap()), Some(sent));
        assert_eq!(SetMembership::from_reply(&Dict::default()), None);
    }
}
