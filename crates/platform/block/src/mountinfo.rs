//! A parser for `/proc/PID/mountinfo`.

use std::fs;
use std::io;

/// One line of mountinfo.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Mount {
    /// Major and minor number of the file system's `st_dev`.
    pub device: (u32, u32),
    /// The directory of the file system that is mounted; `/` unless it is a bind mount of a subtree.
    pub root: String,
    /// Mount point, escapes resolved.
    pub point: String,
    /// File system type.
    pub kind: String,
    /// The mount source, such as a device path.
    pub source: String,
    /// The comma-separated options of this mount, such as `rw,noatime`.
    pub options: String,
    /// The comma-separated options of the superblock, such as the controllers of a cgroup hierarchy.
    pub super_options: String,
}

/// The mounts that process `pid` sees, in mount order.
///
/// # Errors
/// If the process no longer exists.
pub fn of(pid: i32) -> io::Result<Vec<Mount>> {
    Ok(parse_table(&fs::read(format!("/proc/{pid}/mountinfo"))?))
}

/// The mounts that this process sees, in mount order.
///
/// # Errors
/// If /proc is not mounted.
pub fn own() -> io::Result<Vec<Mount>> {
    Ok(parse_table(&fs::read("/proc/self/mountinfo")?))
}

/// Parses a whole mountinfo file. A path that is not UTF-8 is converted lossily, so that it hides no other mount.
fn parse_table(table: &[u8]) -> Vec<Mount> {
    String::from_utf8_lossy(table).lines().filter_map(parse).collect()
}

/// Parses a line such as `36 35 98:0 /mnt1 /mnt2 rw,noatime master:1 - ext3 /dev/root rw,errors=continue`.
pub fn parse(line: &str) -> Option<Mount> {
    let (mount, file_system) = line.split_once(" - ")?;
    let mut fields = mount.split(' ').skip(2);
    let (major, minor) = fields.next()?.split_once(':')?;
    let root = fields.next()?;
    let point = fields.next()?;
    let mut file_system = file_system.split(' ');
    Some(Mount {
        device: (major.parse().ok()?, minor.parse().ok()?),
        root: unescape(root),
        point: unescape(point),
        kind: file_system.next()?.to_owned(),
        source: unescape(file_system.next()?),
        options: fields.next().unwrap_or_default().to_owned(),
        super_options: file_system.next().unwrap_or_default().to_owned(),
    })
}

/// Decodes the octal escapes that the kernel uses for space, tab, newline and backslash.
pub fn unescape(field: &str) -> String {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    escapes.iter().fold(field.to_owned(), |text, (escape, plain)| text.replace(escape, plain))
}

#[cfg(test)]
mod tests {
    use super::{Mount, parse, parse_table};

    #[test]
    fn a_path_in_another_encoding_hides_no_mount() {
        let table = b"1 0 8:1 /caf\xe9 /a rw - ext4 /dev/sda1 rw\n2 0 8:2 / /b rw - ext4 /dev/sda2 rw\n";
        let points: Vec<String> = parse_table(table).into_iter().map(|mount| mount.point).collect();
        assert_eq!(points, ["/a", "/b"]);
    }

    #[test]
    fn parses_the_manual_pages_example() {
        let line = r"36 35 98:0 /mnt1 /mnt\0402 rw,noatime master:1 - ext3 /dev/root rw,errors=continue";
        let expected = Mount {
            device: (98, 0),
            root: "/mnt1".into(),
            point: "/mnt 2".into(),
            kind: "ext3".into(),
            source: "/dev/root".into(),
            options: "rw,noatime".into(),
            super_options: "rw,errors=continue".into(),
        };
        assert_eq!(parse(line), Some(expected));
    }
}
