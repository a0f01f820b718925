//! Discovery of the host's cgroup mounts.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use block::mountinfo::{self, Mount};

/// Why no cgroup hierarchy offers a controller.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub enum NoController {
    #[error("no cgroup file system is mounted")]
    NotMounted,
    #[error("no {name} controller in {}", root.display())]
    NotEnabled { name: String, root: PathBuf },
}

/// The mount table cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("/proc/self/mountinfo: {0}")]
pub struct MountTableError(io::Error);

/// The mounted cgroup file systems: one per controller in cgroup v1, one for all controllers in v2.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct Hierarchies {
    /// The mount point and mount options of each v1 hierarchy.
    v1: Vec<(PathBuf, Vec<String>)>,
    /// The mount point of the cgroup v2 hierarchy, if there is one.
    unified: Option<PathBuf>,
}

/// The mount point of the cgroup hierarchy that offers a given controller, and whether that is cgroup v1 or
/// v2.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ControllerRoot<'a> {
    V1(&'a Path),
    V2(&'a Path),
}

impl Hierarchies {
    /// Reads the cgroup mounts of this process's mount namespace.
    pub fn mounted() -> Result<Self, MountTableError> {
        mountinfo::own().map(Self::among).map_err(MountTableError)
    }

    /// Picks the cgroup file systems from a mount table. The first mount of a hierarchy wins.
    fn among(mounts: Vec<Mount>) -> Self {
        let mut found = Self::default();
        for Mount { point, kind, super_options, .. } in mounts {
            match kind.as_str() {
                "cgroup" => {
                    found.v1.push((point.into(), super_options.split(',').map(str::to_owned).collect()))
                }
                "cgroup2" if found.unified.is_none() => found.unified = Some(point.into()),
                _ => {}
            }
        }
        found
    }

    /// Returns the root of the v1 hierarchy with this mount option: a controller, or a name such as
    /// `name=systemd`.
    pub fn v1(&self, option: &str) -> Option<&Path> {
        self.v1
            .iter()
            .find(|(_, options)| options.iter().any(|o| o == option))
            .map(|(path, _)| path.as_path())
    }

    /// Returns the root of the v2 hierarchy, if it is mounted.
    pub fn unified(&self) -> Option<&Path> {
        self.unified.as_deref()
    }

    /// Finds the hierarchy that has the controller `name`. The error says why there is none.
    pub fn controller(&self, name: &str) -> Result<ControllerRoot<'_>, NoController> {
        if let Some(root) = self.v1(name) {
            return Ok(ControllerRoot::V1(root));
        }
        let root = self.unified().ok_or(NoController::NotMounted)?;
        let controllers = fs::read_to_string(root.join("cgroup.controllers")).unwrap_or_default();
        if controllers.split_ascii_whitespace().any(|controller| controller == name) {
            return Ok(ControllerRoot::V2(root));
        }
        Err(NoController::NotEnabled { name: name.to_owned(), root: root.to_owned() })
    }

    /// Returns the hierarchies in which servers get cgroups: the v2 hierarchy, and the v1 memory, cpu and
    /// freezer hierarchies.
    ///
    /// Without v2, systemd uses every v1 hierarchy, so all are returned except cpuset, whose cgroups accept
    /// no process until CPUs are assigned.
    pub fn roots(&self) -> Vec<&Path> {
        let has = |options: &[String], wanted: &[&str]| options.iter().any(|o| wanted.contains(&o.as_str()));
        let needed = |options: &[String]| match self.unified {
            Some(_) => has(options, &["memory", "cpu", "freezer"]),
            None => !has(options, &["cpuset"]),
        };
        let v1 = self.v1.iter().filter(|(_, options)| needed(options)).map(|(root, _)| root.as_path());
        self.unified().into_iter().chain(v1).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{ControllerRoot, Hierarchies};
    use std::path::Path;

    /// The cgroup mounts of Debian 10, which mounts both versions.
    const HYBRID: &str = "25 18 0:21 / /sys/fs/cgroup ro,nosuid,nodev,noexec shared:9 - tmpfs tmpfs ro,mode=755
26 25 0:22 / /sys/fs/cgroup/unified rw,nosuid,nodev,noexec,relatime shared:10 - cgroup2 cgroup2 rw,nsdelegate
27 25 0:23 / /sys/fs/cgroup/systemd rw,nosuid,nodev,noexec,relatime shared:11 - cgroup cgroup rw,xattr,name=systemd
30 25 0:26 / /sys/fs/cgroup/cpu,cpuacct rw,nosuid,nodev,noexec,relatime shared:15 - cgroup cgroup rw,cpu,cpuacct
31 25 0:27 / /sys/fs/cgroup/memory rw,nosuid,nodev,noexec,relatime shared:16 - cgroup cgroup rw,memory
";

    fn parse(table: &str) -> Hierarchies {
        Hierarchies::among(table.lines().map(|line| block::mountinfo::parse(line).expect(line)).collect())
    }

    #[test]
    fn a_system_with_both_versions() {
        let found = parse(HYBRID);
        assert_eq!(found.controller("memory"), Ok(ControllerRoot::V1(Path::new("/sys/fs/cgroup/memory"))));
        assert_eq!(found.controller("cpu"), Ok(ControllerRoot::V1(Path::new("/sys/fs/cgroup/cpu,cpuacct"))));
        assert_eq!(found.unified(), Some(Path::new("/sys/fs/cgroup/unified")));
        assert_eq!(found.v1("name=systemd"), Some(Path::new("/sys/fs/cgroup/systemd")));
        assert_eq!(found.v1("freezer"), None);
        assert_eq!(found.roots().len(), 3);
    }

    #[test]
    fn a_missing_controller_is_reported() {
        let none = parse("20 1 0:4 / /proc rw - proc proc rw\n");
        assert_eq!(
            none.controller("memory").map_err(|why| why.to_string()),
            Err("no cgroup file system is mounted".to_owned())
        );
        let here = tempfile::tempdir().expect("a directory");
        std::fs::write(here.path().join("cgroup.controllers"), "cpuset cpu io\n").expect("written");
        let line = format!("26 25 0:22 / {} rw - cgroup2 cgroup2 rw\n", here.path().display());
        let unified = parse(&line);
        assert_eq!(unified.controller("cpu"), Ok(ControllerRoot::V2(here.path())));
        assert_eq!(
            unified.controller("memory").map_err(|why| why.to_string()),
            Err(format!("no memory controller in {}", here.path().display()))
        );
    }
}
