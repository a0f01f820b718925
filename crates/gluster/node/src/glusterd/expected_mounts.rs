//! Finds out whether the disk that fstab or a systemd mount unit names for a directory is mounted.
//!
//! Without its disk, a mount point is an ordinary directory of the file system above it. A brick there would fill
//! the root disk, and its files would vanish when the disk is mounted.

use std::fs;
use std::path::{Path, PathBuf};

use block::mountinfo;
use gluster_api::Refusal;

use super::host::Host;
use super::store_files;

const FSTAB: &str = "etc/fstab";

/// Where administrators put and enable units. A package's unit counts only through the link that enables it.
const UNIT_DIRECTORIES: [&str; 3] =
    ["etc/systemd/system", "run/systemd/system", "usr/local/lib/systemd/system"];

/// A mount point, and the file that names it.
#[derive(Debug, Eq, PartialEq)]
struct ExpectedMount {
    point: PathBuf,
    named_in: PathBuf,
}

fn is_disk(kind: &str) -> bool {
    !matches!(kind, "tmpfs" | "ramfs" | "swap" | "ignore")
}

/// `noauto` and `nofail` entries count too: they are the ones that can be missing on a running server.
fn fstab_points(text: &str) -> Vec<PathBuf> {
    let entries = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let point_of = |line: &str| {
        let mut fields = line.split_whitespace().skip(1);
        let point = PathBuf::from(mountinfo::unescape(fields.next()?));
        is_disk(fields.next().unwrap_or_default()).then_some(point)
    };
    entries.filter_map(point_of).collect()
}

/// Without `Where=`, the unit's name gives the mount point.
fn unit_point(name: &str, text: &str) -> Option<PathBuf> {
    let value = |key: &str| {
        let mut pairs = text.lines().filter_map(|line| line.split_once('='));
        pairs.rfind(|(found, _)| found.trim() == key).map(|(_, value)| value.trim())
    };
    // A masked unit is empty.
    value("What")?;
    if !is_disk(value("Type").unwrap_or_default()) {
        return None;
    }
    let from_name = || format!("/{}", name.replace('-', "/").replace("\\x2d", "-"));
    Some(value("Where").map_or_else(from_name, str::to_owned).into())
}

/// Reads the configuration of the system whose root directory is `root`.
fn expected_mounts(root: &Path) -> Vec<ExpectedMount> {
    let fstab = root.join(FSTAB);
    let points = fstab_points(&store_files::text(&fstab).unwrap_or_default());
    let mut all: Vec<ExpectedMount> =
        points.into_iter().map(|point| ExpectedMount { point, named_in: fstab.clone() }).collect();
    for directory in UNIT_DIRECTORIES {
        for entry in walkdir::WalkDir::new(root.join(directory)).max_depth(2).into_iter().flatten() {
            let Some(name) = entry.file_name().to_str().and_then(|name| name.strip_suffix(".mount")) else {
                continue;
            };
            if let Some(point) = unit_point(name, &store_files::text(entry.path()).unwrap_or_default()) {
                all.push(ExpectedMount { point, named_in: entry.into_path() });
            }
        }
    }
    all.retain(|mount| mount.point.is_absolute());
    all
}

/// Resolves the symbolic links in the part of `path` that exists.
fn resolve(path: &Path) -> PathBuf {
    let resolved = path.ancestors().find_map(|above| {
        let below = path.strip_prefix(above).ok()?;
        Some(fs::canonicalize(above).ok()?.join(below))
    });
    resolved.unwrap_or_else(|| path.to_owned())
}

/// The mount that should hold the resolved `path`, if the file system that does hold it is mounted further up.
fn missing_mount(path: &Path, expected: Vec<ExpectedMount>, mounted: &[PathBuf]) -> Option<ExpectedMount> {
    let depth = |point: &Path| path.starts_with(point).then(|| point.components().count());
    let actual = mounted.iter().filter_map(|point| depth(point)).max().max(depth(Path::new("/")));
    // A point that is mounted is not resolved, because its file system may hang.
    let mut unmounted = expected.into_iter().filter(|mount| !mounted.contains(&mount.point));
    unmounted.find(|mount| depth(&resolve(&mount.point)) > actual)
}

/// Refuses the brick `host:path` while its disk is not mounted. No `force` overrides that.
pub fn require_disk(system: &dyn Host, host: &str, path: &str) -> Result<(), Refusal> {
    // Looking up a name below an automount point mounts it.
    let _ = fs::metadata(Path::new(path).join("."));
    let mounted =
        system.mount_points().map_err(|error| Refusal(format!("cannot read the mount table: {error}")))?;
    match missing_mount(&resolve(Path::new(path)), expected_mounts(system.root()), &mounted) {
        None => Ok(()),
        Some(ExpectedMount { point, named_in }) => Refusal::new(format!(
            "The disk of the brick {host}:{path} is not mounted: {} names a file system for {point}. Run 'mount \
             {point}' on {host}, or remove that entry if the brick is to be on the file system above",
            named_in.display(),
            point = point.display(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fstab_and_units_name_the_mount_points_of_disks() {
        let root = tempfile::tempdir().unwrap();
        let units = root.path().join(UNIT_DIRECTORIES[0]);
        fs::create_dir_all(units.join("local-fs.target.wants")).unwrap();
        let fstab = "# /dev/a /comment xfs\n/dev/b /my\\040bricks/ xfs noauto\ntmpfs /tmp tmpfs\n/dev/c none swap\nodd\n";
        fs::write(root.path().join(FSTAB), fstab).unwrap();
        fs::write(units.join("srv-a.mount"), "[Mount]\nWhat=/dev/d\nWhere = /srv/a\n").unwrap();
        fs::write(units.join("local-fs.target.wants/srv-b\\x2dc.mount"), "[Mount]\nWhat=/dev/e\n").unwrap();
        std::os::unix::fs::symlink("/dev/null", units.join("masked.mount")).unwrap();
        let mut points: Vec<PathBuf> = expected_mounts(root.path()).into_iter().map(|it| it.point).collect();
        points.sort();
        assert_eq!(points, ["/my bricks", "/srv/a", "/srv/b-c"].map(PathBuf::from));
    }

    #[test]
    fn only_a_mount_that_would_hold_the_brick_is_missed() {
        let temporary = tempfile::tempdir().unwrap();
        let top = fs::canonicalize(temporary.path()).unwrap();
        fs::create_dir(top.join("disk")).unwrap();
        std::os::unix::fs::symlink("disk", top.join("link")).unwrap();
        let is_missed = |brick: &str, point: &str, mounted: &[&str]| {
            let expected = vec![ExpectedMount { point: top.join(point), named_in: FSTAB.into() }];
            let mounted: Vec<PathBuf> = mounted.iter().map(|point| top.join(point)).collect();
            missing_mount(&resolve(&top.join(brick)), expected, &mounted).is_some()
        };
        assert!(is_missed("disk/a/b", "disk", &[""]));
        assert!(is_missed("disk", "disk", &[]), "the brick is the mount point");
        assert!(is_missed("link/a", "disk", &[]) && is_missed("disk/a", "link", &[]));
        assert!(is_missed("disk/a/b", "disk/a", &["disk"]), "the disk above is another one");
        assert!(!is_missed("disk/a", "disk", &["disk"]) && !is_missed("link/a", "link", &["disk"]));
        assert!(!is_missed("disk/a/b", "disk", &["disk/a"]), "it has a disk of its own");
        assert!(!is_missed("disk2/a", "disk", &[]) && !is_missed("disk/a", "/", &[]));
    }
}
