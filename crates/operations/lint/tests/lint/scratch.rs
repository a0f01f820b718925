//! A copy of a root that a test may change.

use std::fs;
use std::path::{Path, PathBuf};

use lint::{Code, Finding, Report, Severity};

pub struct Scratch {
    directory: tempfile::TempDir,
    pub files: Vec<PathBuf>,
}

pub fn roots() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/roots")
}

#[track_caller]
pub fn assert_clean(report: &Report) {
    let above_notes: Vec<_> =
        report.findings.iter().filter(|finding| finding.severity > Severity::Note).collect();
    assert_eq!(report.exit_status(), 0, "{above_notes:#?}");
}

impl Scratch {
    pub fn empty() -> Self {
        Self { directory: tempfile::tempdir().unwrap(), files: Vec::new() }
    }

    pub fn of(name: &str) -> Self {
        let mut scratch = Self::empty();
        let root = roots().join(name);
        for entry in walkdir::WalkDir::new(&root).sort_by_file_name().into_iter().map(Result::unwrap) {
            if entry.file_type().is_file() {
                scratch.write(entry.path().strip_prefix(&root).unwrap(), fs::read(entry.path()).unwrap());
            }
        }
        scratch
    }

    pub fn path(&self, inside: impl AsRef<Path>) -> PathBuf {
        self.directory.path().join(inside)
    }

    pub fn write(&mut self, inside: impl AsRef<Path>, content: impl AsRef<[u8]>) {
        let path = self.path(inside);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        self.files.push(path);
    }

    /// The file of this test fixture whose path ends in `name`. Panics if there is none.
    pub fn file(&self, name: &str) -> &Path {
        self.files.iter().find(|path| path.ends_with(name)).expect(name)
    }

    #[track_caller]
    pub fn replace(&self, name: &str, old: &str, new: &str) {
        let text = fs::read_to_string(self.file(name)).unwrap();
        assert!(text.contains(old), "{name} has no {old}");
        fs::write(self.file(name), text.replace(old, new)).unwrap();
    }

    /// Runs the configuration linter on this test fixture's directory, or on its runbook if that is its only
    /// file. Panics if the report leaks a password from the fixtures.
    pub fn lint(&self) -> Report {
        let report = match &self.files[..] {
            [runbook] if runbook.parent() == Some(self.directory.path()) => lint::check(runbook),
            _ => lint::check(self.directory.path()),
        };
        let text = format!("{report:?}");
        assert!(!text.contains("hunter2") && !text.contains("dupersupersecret"), "{text}");
        report
    }

    pub fn find(&self, code: Code) -> Option<Finding> {
        self.lint().findings.into_iter().find(|finding| finding.code == code)
    }

    /// Lints this test fixture and returns the first finding with `code`. Panics unless there is one and the
    /// line that it points at contains `text`.
    #[track_caller]
    pub fn expect(&self, code: Code, text: &str) -> Finding {
        let Some(finding) = self.find(code) else { panic!("no {code} in {:#?}", self.lint().findings) };
        let content = fs::read_to_string(&finding.file).unwrap();
        let line = content.lines().nth(finding.line - 1).unwrap();
        assert!(line.contains(text), "{finding:#?} points at `{line}`");
        finding
    }
}
