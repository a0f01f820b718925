//! The releases that this build must stay compatible with, and building them from the project's history.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fmt, fs};

use anyhow::{Context, ensure};

use crate::process;

/// The Lockstep releases with which this build must stay compatible, oldest first.
pub const RELEASES: &[Release] = &[
    Release { version: "0.1.0", commit: "0432d6f979e8b5a34c03da1da2367af9d1e05844" },
    Release { version: "0.2.0", commit: "88b32ef2e186434d6a8c77a0fec58ffbda485a8b" },
    Release { version: "0.3.0", commit: "2e9bbe61c1d322c48bd754f1448062152864cce0" },
];

/// Cargo settings that speed up building an earlier Lockstep release for the compatibility tests. That build
/// takes longer than the tests do, so it omits debug information and incremental state.
const CHEAP_PROFILE: [(&str, &str); 2] = [("CARGO_PROFILE_DEV_DEBUG", "false"), ("CARGO_INCREMENTAL", "0")];

/// A release of Lockstep, identified by its git commit.
pub struct Release {
    /// The program cannot be asked for it: that of 0.2.0 prints 0.1.0.
    version: &'static str,
    commit: &'static str,
}

impl fmt::Display for Release {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ({})", self.version, self.name())
    }
}

impl Release {
    /// The release's abbreviated git commit hash, which names the directories of its cached build and its
    /// test fixtures.
    fn name(&self) -> &'static str {
        &self.commit[..7]
    }

    /// The directory of test fixtures for this earlier release: archives of the state that it stored, which
    /// the default tests use without building the release.
    pub fn fixtures(&self, root: &Path) -> PathBuf {
        root.join("testing/interop/fixtures").join(self.name())
    }

    /// Returns the path of this earlier release's `lockstep` binary. It is built on first use, and cached
    /// below Cargo's target directory `target`.
    pub fn program(&self, root: &Path, target: &Path) -> anyhow::Result<PathBuf> {
        let cache = target.join("releases").join(self.name());
        let program = cache.join("lockstep");
        if program.exists() {
            return Ok(program);
        }
        // An interrupted build resumes: extracted files have the commit's time, so cargo sees no change.
        let source = cache.join("source");
        self.extract(root, &source)?;
        println!("building release {self} in {}", source.display());
        let mut cargo = process::cargo(&source);
        cargo.args(["build", "--locked", "-p", "lockstep", "--target-dir", "target"]).envs(CHEAP_PROFILE);
        process::run(&mut cargo)?;
        fs::rename(source.join("target/debug/lockstep"), &program)
            .with_context(|| format!("cannot keep {}", program.display()))?;
        fs::remove_dir_all(&source).with_context(|| format!("cannot remove {}", source.display()))?;
        Ok(program)
    }

    fn extract(&self, root: &Path, source: &Path) -> anyhow::Result<()> {
        let git = || {
            let mut git = Command::new("git");
            git.arg("-C").arg(root);
            git
        };
        ensure!(
            process::succeeds(git().args(["cat-file", "-e", self.commit]).stderr(Stdio::null()))?,
            "release {self} is not in the git history of {}. In a shallow clone, run `git fetch --unshallow`; \
             without a history, give the release's program with `--old PROGRAM`",
            root.display()
        );
        fs::create_dir_all(source).with_context(|| format!("cannot create {}", source.display()))?;
        let archive = source.join("source.tar");
        process::run(git().args(["archive", "--output"]).arg(&archive).arg(self.commit))?;
        process::run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(source))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::process::Command;

    use cargo_metadata::semver::Version;

    use super::{RELEASES, Release};
    use crate::process;

    fn git(directory: &Path, words: &str) -> String {
        let mut git = Command::new("git");
        git.current_dir(directory).args(["-c", "user.name=Test", "-c", "user.email=test@example.org"]);
        let (success, output) = process::output(git.args(words.split(' '))).unwrap();
        assert!(success, "git {words}");
        output.trim().to_owned()
    }

    /// Creates a git repository with a tiny Cargo project at `root`. Its program prints "old" in the commit
    /// that is returned as the release, and "new" in the next commit.
    fn project(root: &Path) -> Release {
        let package = "name = \"lockstep\"\nversion = \"0.1.0\"\n";
        fs::create_dir_all(root.join("src")).unwrap();
        fs::write(root.join("Cargo.toml"), format!("[workspace]\n[package]\n{package}edition = \"2024\"\n"))
            .unwrap();
        fs::write(root.join("Cargo.lock"), format!("version = 4\n\n[[package]]\n{package}")).unwrap();
        git(root, "init --quiet");
        for word in ["old", "new"] {
            fs::write(root.join("src/main.rs"), format!("fn main() {{ print!(\"{word}\") }}")).unwrap();
            git(root, "add .");
            git(root, "commit --quiet --no-gpg-sign --message change");
        }
        Release { version: "0.1.0", commit: git(root, "rev-parse HEAD~").leak() }
    }

    #[test]
    fn a_release_is_built_from_history_once() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let target = directory.path().join("target");
        let release = project(root);
        let program = release.program(root, &target).unwrap();
        assert_eq!(process::output(&mut Command::new(&program)).unwrap(), (true, "old".to_owned()));
        fs::remove_dir_all(root.join(".git")).unwrap();
        assert_eq!(release.program(root, &target).unwrap(), program);
    }

    #[test]
    fn the_error_for_a_shallow_clone_names_the_remedy() {
        let directory = tempfile::tempdir().unwrap();
        let release = project(&directory.path().join("full"));
        git(directory.path(), "clone --quiet --no-local --depth 1 full shallow");
        let root = directory.path().join("shallow");
        let error = release.program(&root, &root.join("target")).unwrap_err().to_string();
        assert!(
            error.contains(&format!("0.1.0 ({})", release.name())) && error.contains("git fetch --unshallow"),
            "{error}"
        );
    }

    #[test]
    fn versions_ascend_to_that_of_this_build() {
        let versions = RELEASES.iter().map(|release| release.version).chain([env!("CARGO_PKG_VERSION")]);
        let versions: Vec<Version> = versions.map(|version| version.parse().unwrap()).collect();
        assert!(versions.is_sorted_by(|earlier, later| earlier < later), "{versions:?}");
    }

    #[test]
    fn every_release_has_fixtures() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        for release in RELEASES {
            assert!(release.fixtures(root).is_dir(), "run `cargo xtask interop release --write-fixtures`");
        }
    }
}
