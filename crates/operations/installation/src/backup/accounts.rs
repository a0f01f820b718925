//! Users and groups by name, because a reinstalled node numbers them differently.

use std::fs;
use std::path::Path;

/// The names and ids in /etc/passwd or /etc/group.
pub struct Accounts(Vec<(String, u32)>);

impl Accounts {
    /// The users and the groups.
    pub fn of(root: &Path) -> [Self; 2] {
        ["etc/passwd", "etc/group"].map(|file| {
            let bytes = fs::read(root.join(file)).unwrap_or_default();
            let account = |line: &str| {
                let mut fields = line.split(':');
                Some((fields.next()?.to_owned(), fields.nth(1)?.parse().ok()?))
            };
            Self(String::from_utf8_lossy(&bytes).lines().filter_map(account).collect())
        })
    }

    /// The name of an account, or its number if it has none.
    pub fn name(&self, id: u32) -> String {
        self.0.iter().find(|(_, own)| *own == id).map_or_else(|| id.to_string(), |(name, _)| name.clone())
    }

    /// The inverse of [`Self::name`].
    pub fn id(&self, name: &str) -> Option<u32> {
        self.0.iter().find(|(own, _)| own == name).map(|(_, id)| *id).or_else(|| name.parse().ok())
    }
}
