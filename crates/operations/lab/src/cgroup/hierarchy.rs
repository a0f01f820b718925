//! Discovery of the host's cgroup mounts.

use std::fs;
use std::path::{Path, PathBuf};

/// The mounted cgroup file systems: one per controller in cgroup v1, one for all controllers in v2.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct Hierarchies {
    /// The mount point and mount options of each v1 hierarchy.
    v1: Vec<(PathBuf, Vec<String>)>,
    /// The mount point of the v2 hierarchy.
    unified: Option<PathBuf>,
}

/// The root of the hierarchy that has a given controller.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ControllerRoot<'a> {
    V1(&'a Path),
    V2(&'a Path),
}

impl Hierarchies {
    /// Reads the cgroup mounts of this process's mount namespace.
    pub fn mounted() -> Result<Self, String> {
        let mounts = fs::read_to_string("/proc/self/mounts");
        mounts.map(|text| Self::parse(&text)).map_err(|error| format!("/proc/self/mounts: {error}"))
    }

    /// Parses lines such as `cgroup /sys/fs/cgroup/cpu cgroup rw,cpu 0 0`. The first mount of a hierarchy
    /// wins.
    fn parse(mounts: &str) -> Self {
        let mut found = Self::default();
        for line in mounts.lines() {
            let mut fields = line.split(' ').skip(1);
            let (Some(path), Some(kind), Some(options)) = (fields.next(), fields.next(), fields.next())
            else {
                continue;
            };
            match kind {
                "cgroup" => found.v1.push((path.into(), options.split(',').map(str::to_owned).collect())),
                "cgroup2" if found.unified.is_none() => found.unified = Some(path.into()),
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
    pub fn controller(&self, name: &str) -> Result<ControllerRoot<'_>, String> {
        if let Some(root) = self.v1(name) {
            return Ok(ControllerRoot::V1(root));
        }
        let root = self.unified().ok_or("no cgroup file system is mounted")?;
        let controllers = fs::read_to_string(root.join("cgroup.controllers")).unwrap_or_default();
        if controllers.split_ascii_whitespace().any(|controller| controller == name) {
            return Ok(ControllerRoot::V2(root));
        }
        Err(format!("no {name} controller in {}", root.display()))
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

    /// `/proc/self/mounts` of Debian 10, which mounts both cgroup versions.
    const HYBRID: &str = "tmpfs /sys/fs/cgroup tmpfs ro,nosuid,nodev,noexec,mode=755 0 0
cgroup2 /sys/fs/cgroup/unified cgroup2 rw,nosuid,nodev,noexec,relatime,nsdelegate 0 0
cgroup /sys/fs/cgroup/systemd cgroup rw,nosuid,nodev,noexec,relatime,xattr,name=systemd 0 0
cgroup /sys/fs/cgroup/cpu,cpuacct cgroup rw,nosuid,nodev,noexec,relatime,cpu,cpuacct 0 0
cgroup /sys/fs/cgroup/memory cgroup rw,nosuid,nodev,noexec,relatime,memory 0 0
";

    #[test]
    fn a_system_with_both_versions() {
        let found = Hierarchies::parse(HYBRID);
        assert_eq!(found.controller("memory"), Ok(ControllerRoot::V1(Path::new("/sys/fs/cgroup/memory"))));
        assert_eq!(found.controller("cpu"), Ok(ControllerRoot::V1(Path::new("/sys/fs/cgroup/cpu,cpuacct"))));
        assert_eq!(found.unified(), Some(Path::new("/sys/fs/cgroup/unified")));
        assert_eq!(found.v1("name=systemd"), Some(Path::new("/sys/fs/cgroup/systemd")));
        assert_eq!(found.v1("freezer"), None);
        assert_eq!(found.roots().len(), 3);
    }

    #[test]
    fn a_missing_controller_is_reported() {
        let none = Hierarchies::parse("proc /proc proc rw 0 0\n");
        assert_eq!(none.controller("memory"), Err("no cgroup file system is mounted".to_owned()));
        let here = tempfile::tempdir().expect("a directory");
        std::fs::write(here.path().join("cgroup.controllers"), "cpuset cpu io\n").expect("written");
        let line = format!("cgroup2 {} cgroup2 rw 0 0\n", here.path().display());
        let unified = Hierarchies::parse(&line);
        assert_eq!(unified.controller("cpu"), Ok(ControllerRoot::V2(here.path())));
        assert_eq!(
            unified.controller("memory"),
            Err(format!("no memory controller in {}", here.path().display()))
        );
    }
}
