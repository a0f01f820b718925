//! Which release of Pacemaker wrote a CIB. Some settings and defaults mean what they meant to that release.

use crate::element::Element;

/// The releases with which a meaning changed, oldest first. Each stands for itself and for those up to the next.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Dialect {
    /// Also what Lockstep writes into a new CIB.
    Original,
    V2_1_7,
    V2_1_8,
    V3,
}

impl Dialect {
    /// A CIB keeps its schema when Pacemaker is upgraded, so the feature set tells too.
    pub(crate) fn of(cib: &Element) -> Self {
        let numbers = cib.get("crm_feature_set").unwrap_or_default().split('.');
        let features: Vec<u32> = numbers.map_while(|number| number.parse().ok()).collect();
        let reaches = |wanted: [u32; 3]| features[..] >= wanted[..];
        match schema(cib).unwrap_or_default() {
            own if own >= SCHEMA_4 || reaches([3, 20, 0]) => Self::V3,
            own if own >= (3, 10) || reaches([3, 19, 1]) => Self::V2_1_8,
            _ if reaches([3, 19, 0]) => Self::V2_1_7,
            _ => Self::Original,
        }
    }
}

/// Pacemaker 3's schema, which drops what Pacemaker 2 had deprecated.
pub(crate) const SCHEMA_4: (u32, u32) = (4, 0);

/// The version in `validate-with`.
pub fn schema(cib: &Element) -> Option<(u32, u32)> {
    let (major, minor) = cib.get("validate-with")?.strip_prefix("pacemaker-")?.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}
