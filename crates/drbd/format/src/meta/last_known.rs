//! The last known size of a minor's disk, by which internal metadata is found after the disk has grown while detached.
//!
//! Upstream: `struct bdev_info`; /var/lib/drbd/drbd-minor-N.lkbd.

/// The contents of a minor's .lkbd file: the last known properties of its disk.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LastKnown {
    /// The size that the disk had when it was last seen.
    pub bytes: u64,
    /// The disk's path, or `None` if the .lkbd file was truncated before that field.
    pub path: Option<String>,
    /// The device UUID, or 0 if unknown.
    pub device_uuid: u64,
}

impl LastKnown {
    /// The directory of the .lkbd files, shared with drbd-utils.
    pub const DIRECTORY: &str = "/var/lib/drbd";

    /// Returns the path of a minor's .lkbd file.
    pub fn file_of(minor: u32) -> String {
        format!("{}/drbd-minor-{minor}.lkbd", Self::DIRECTORY)
    }

    /// Parses `BYTES<tab>PATH` and an optional second line with the UUID. A truncated file yields the fields
    /// that are present.
    pub fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let mut words = lines.next()?.split_whitespace();
        let bytes = words.next()?.parse().ok()?;
        let path = words.next().map(str::to_owned);
        let uuid = lines.next().and_then(|line| line.strip_prefix("uuid:"));
        let device_uuid = uuid.and_then(|uuid| u64::from_str_radix(uuid.trim(), 16).ok()).unwrap_or(0);
        Some(Self { bytes, path, device_uuid })
    }

    /// Formats the file's contents as drbdmeta does.
    pub fn text(&self) -> String {
        let path = self.path.as_deref().unwrap_or_default();
        let mut text = format!("{}\t{path}\n", self.bytes);
        if self.device_uuid != 0 {
            text += &format!("uuid:\t{:016X}\n", self.device_uuid);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::LastKnown;

    /// The contents of a .lkbd file that upstream's drbdmeta 9.22 wrote.
    const THEIRS: &str = "67108864\t/dev/loop0\nuuid:\t123456789ABCDEF0\n";

    #[test]
    fn file_format_matches_drbdmeta() {
        let known = LastKnown::parse(THEIRS).unwrap();
        assert_eq!((known.bytes, known.device_uuid), (64 << 20, 0x1234_5678_9abc_def0));
        assert_eq!(known.text(), THEIRS);
        let cut = LastKnown::parse("67108864").unwrap();
        assert_eq!((cut.bytes, cut.path, cut.device_uuid), (64 << 20, None, 0));
        assert_eq!(LastKnown::parse("nonsense"), None);
    }
}
