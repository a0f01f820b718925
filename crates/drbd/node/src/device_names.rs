//! A minor's names under /dev: the device node that the kernel would create, and the symlinks of drbd-utils'
//! udev rules. They exist in both roles.

use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Component, Path, PathBuf};

/// The directory of device nodes.
pub const DEV: &str = "/dev";

/// The device node and symlinks of one minor.
#[derive(Debug)]
pub struct DeviceNames {
    dev: PathBuf,
    minor: u32,
    /// The symlinks to the DRBD device node, such as `drbd/by-res/r0/0`, as paths relative to the /dev
    /// directory.
    links: Vec<PathBuf>,
}

impl DeviceNames {
    /// Creates the set of names for `minor` under the directory `dev`. At first it holds only the device
    /// node, without symlinks.
    pub fn new(dev: &Path, minor: u32) -> Self {
        Self { dev: dev.to_owned(), minor, links: Vec::new() }
    }

    /// Adds the drbd/by-res symlink. Without a volume number, the resource's name is the symlink rather than
    /// a directory.
    pub fn by_resource(self, resource: &str, volume: Option<u16>) -> Self {
        let mut link = Path::new("drbd/by-res").join(resource);
        link.extend(volume.map(|volume| volume.to_string()));
        self.with(Some(link))
    }

    /// Adds the drbd/by-disk symlink, if the minor has a backing device.
    pub fn by_disk(self, disk: Option<&Path>) -> Self {
        let disk =
            disk.map(|disk| disk.strip_prefix(DEV).or_else(|_| disk.strip_prefix("/")).unwrap_or(disk));
        self.with(disk.map(|disk| Path::new("drbd/by-disk").join(disk)))
    }

    /// Adds the symlink configured by `device /dev/drbd_NAME minor N`, if any.
    pub fn by_alias(self, alias: Option<&str>) -> Self {
        self.with(alias.filter(|alias| alias.starts_with("drbd_")).map(PathBuf::from))
    }

    fn with(mut self, link: Option<PathBuf>) -> Self {
        // Ignore names that would escape their directory.
        self.links
            .extend(link.filter(|link| link.components().all(|part| matches!(part, Component::Normal(_)))));
        self
    }

    /// The file name of the device node: `drbdN`.
    pub fn device(&self) -> String {
        format!("drbd{}", self.minor)
    }

    /// The full path of the device node.
    pub fn node(&self) -> PathBuf {
        self.dev.join(self.device())
    }

    /// The `SYSTEMD_ALIAS` udev property, which makes systemd create a device unit for each name.
    pub fn udev_properties(&self) -> String {
        let paths = [self.node()].into_iter().chain(self.links.iter().map(|link| self.dev.join(link)));
        let mut words: Vec<String> = paths.map(|path| path.to_string_lossy().into_owned()).collect();
        words.retain(|word| !word.contains(|c: char| c.is_whitespace() || "\"'\\".contains(c)));
        format!("SYSTEMD_ALIAS={}\n", words.join(" "))
    }

    /// Whether the DRBD kernel module has a minor with this number, and therefore owns its device node and
    /// symlinks under /dev.
    fn belong_to_kernel_drbd(&self) -> bool {
        self.dev == Path::new(DEV) && Path::new("/sys/block").join(self.device()).exists()
    }

    /// Creates a minor's symlinks under /dev, and the placeholder device node that stands in for /dev/drbdN
    /// while it is Secondary and cannot be opened. Returns warnings for the administrator.
    pub fn reserve(&self) -> Vec<String> {
        if self.belong_to_kernel_drbd() {
            return Vec::new();
        }
        let mut warnings = self.link();
        if let Err(error) = front::reserve_node(&self.node()) {
            tracing::warn!(?error, "cannot create the device node of a Secondary");
            warnings.push(format!("cannot create the device node of a Secondary: {error}"));
        }
        warnings
    }

    /// Creates the symlinks, first renaming any regular file that occupies one of the names. Returns warnings
    /// for the administrator.
    pub fn link(&self) -> Vec<String> {
        if self.belong_to_kernel_drbd() {
            return Vec::new();
        }
        let paths = [self.node()].into_iter().chain(self.links.iter().map(|link| self.dev.join(link)));
        let warnings: Vec<String> = paths.filter_map(|path| move_aside(&path)).collect();
        for link in &self.links {
            if let Err(error) = self.link_one(link) {
                tracing::warn!(link = %self.dev.join(link).display(), %error, "cannot create a symlink to the device");
            }
        }
        warnings
    }

    fn link_one(&self, link: &Path) -> io::Result<()> {
        let path = self.dev.join(link);
        if path.symlink_metadata().is_ok_and(|found| found.is_file()) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        std::fs::create_dir_all(path.parent().unwrap_or(&self.dev))?;
        // A relative target also works where /dev is mounted at another path.
        let mut target: PathBuf = link.components().skip(1).map(|_| Path::new("..")).collect();
        target.push(self.device());
        let staged = path.with_file_name(format!(".{}.new", self.device()));
        let _ = std::fs::remove_file(&staged);
        std::os::unix::fs::symlink(target, &staged)?;
        std::fs::rename(&staged, &path).inspect_err(|_| drop(std::fs::remove_file(&staged)))
    }

    /// Replaces the /dev node of a minor whose loop device was lost with a placeholder that cannot be opened.
    /// Otherwise the node would give access to whatever that loop device is bound to next.
    pub fn replace_stale_node(&self) {
        if self.node().symlink_metadata().is_ok_and(|found| found.file_type().is_block_device()) {
            self.reserve();
        }
    }

    /// Removes a minor's symlinks under /dev, and the placeholder device node that stands in for /dev/drbdN
    /// while it is Secondary.
    pub fn remove(&self) {
        self.unlink(&Self::new(&self.dev, self.minor));
        if front::is_reserved_node(&self.node()) {
            let _ = std::fs::remove_file(self.node());
        }
    }

    /// Removes this minor's symlinks under /dev, except those that `staying` also has or that now point
    /// elsewhere. Also removes any directories left empty.
    pub fn unlink(&self, staying: &Self) {
        if self.belong_to_kernel_drbd() {
            return;
        }
        for link in self.links.iter().filter(|link| !staying.links.contains(link)) {
            let path = self.dev.join(link);
            let leads_here = std::fs::read_link(&path).is_ok_and(|target| target.ends_with(self.device()));
            if !leads_here || std::fs::remove_file(&path).is_err() {
                continue;
            }
            for directory in path.ancestors().skip(1).take_while(|above| *above != self.dev) {
                if std::fs::remove_dir(directory).is_err() {
                    break;
                }
            }
        }
    }
}

/// Renames a regular file at `path`, which a program created by writing to the name while the device did not
/// exist. Returns a warning for the administrator.
fn move_aside(path: &Path) -> Option<String> {
    path.symlink_metadata().ok().filter(|found| found.is_file())?;
    let mut names = (1_u32..).map(|number| PathBuf::from(format!("{}.stray-{number}", path.display())));
    let new_name = names.find(|name| name.symlink_metadata().is_err())?;
    let outcome = match std::fs::rename(path, &new_name) {
        Ok(()) => format!("it is kept as {} until the next reboot", new_name.display()),
        Err(error) => format!("move it away ({error})"),
    };
    let warning =
        format!("{} is a plain file, whose contents were never mirrored; {outcome}", path.display());
    tracing::warn!(warning, "a regular file occupies a device's name");
    Some(warning)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::DeviceNames;

    #[test]
    fn symlinks_are_created_and_removed_with_the_device() {
        let dev = tempfile::tempdir().unwrap();
        let minor = |minor: u32| DeviceNames::new(dev.path(), minor);
        let three = minor(3).by_resource("r0", Some(0)).by_disk(Some(Path::new("/dev/mapper/vg-a")));
        let four = minor(4).by_resource("r0", Some(7));
        let named = minor(5).by_resource("r1", None).by_alias(Some("drbd_web"));
        // Symlinks from an earlier run are replaced.
        for names in [&three, &three, &four, &named] {
            assert_eq!(names.link(), [""; 0]);
        }
        let target = |name: &str| std::fs::read_link(dev.path().join(name)).ok();
        for (name, expected) in [
            ("drbd/by-res/r0/0", "../../../drbd3"),
            ("drbd/by-disk/mapper/vg-a", "../../../drbd3"),
            ("drbd/by-res/r0/7", "../../../drbd4"),
            ("drbd/by-res/r1", "../../drbd5"),
            ("drbd_web", "drbd5"),
        ] {
            assert_eq!(target(name), Some(expected.into()), "{name}");
        }
        three.unlink(&minor(3).by_resource("r0", Some(0)));
        assert!(target("drbd/by-res/r0/0").is_some() && !dev.path().join("drbd/by-disk").exists());
        three.remove();
        // A symlink that points to another minor is not removed.
        minor(3).by_resource("r0", Some(7)).remove();
        assert!(target("drbd/by-res/r0/0").is_none() && target("drbd/by-res/r0/7").is_some());
        named.remove();
        four.remove();
        assert_eq!(std::fs::read_dir(dev.path()).unwrap().count(), 0);
    }

    #[test]
    fn names_that_escape_their_directory_are_ignored() {
        let dev = tempfile::tempdir().unwrap();
        let names = DeviceNames::new(dev.path(), 3).by_resource("../../r0", Some(0));
        let names = names.by_disk(Some(Path::new("/dev/../etc/x"))).by_alias(Some("sda"));
        names.by_alias(Some("drbd_a/../sda")).link();
        assert_eq!(std::fs::read_dir(dev.path()).unwrap().count(), 0);
    }

    #[test]
    fn regular_files_are_renamed_not_deleted() {
        let dev = tempfile::tempdir().unwrap();
        let files =
            [("drbd0", "drbd0.stray-2"), ("drbd0.stray-1", "drbd0.stray-1"), ("drbd_a", "drbd_a.stray-1")];
        for (name, _) in files {
            std::fs::write(dev.path().join(name), name).unwrap();
        }
        let warnings = DeviceNames::new(dev.path(), 0).by_alias(Some("drbd_a")).link();
        assert!(warnings.len() == 2 && warnings[0].contains("drbd0.stray-2"), "{warnings:?}");
        for (name, new_name) in files {
            assert_eq!(std::fs::read_to_string(dev.path().join(new_name)).unwrap(), name);
        }
    }
}
