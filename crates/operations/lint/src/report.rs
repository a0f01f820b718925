//! Findings, and the exit status that they add up to.

use std::cmp::Reverse;
use std::{fmt, io};

use serde::Serialize;

use crate::input::Location;
use crate::takeover::Verdict;
use crate::{Code, Product};

/// The limit on findings of one code and severity. Only garbage input produces more.
const SIMILAR_MAX: usize = 1000;

/// How bad a finding is; the number is the exit status.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Not a mistake: the finding predicts how the configuration will behave, or gives advice about a
    /// legitimate choice.
    Note = 0,
    /// The checked configuration works, but only until something fails or is attacked.
    Warning = 1,
    /// The checked configuration does not work, or corrupts data.
    Error = 2,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Error => "error",
        })
    }
}

/// One mistake or prediction. The fields are those of `--json`.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Finding {
    pub code: Code,
    /// How serious this lint finding is: the severity defined for its code, or `Note` if the checked files
    /// leave room for doubt.
    pub severity: Severity,
    /// The path of the file that the finding is about. It starts with the path that was passed to lint.
    pub file: String,
    /// The line number, counting from 1; 1 if the finding is about the whole file.
    pub line: usize,
    /// What the checked configuration will cause to happen, and why.
    pub reason: String,
    /// What to change in the configuration.
    pub mend: String,
    /// The product whose configuration the finding is about.
    #[serde(skip)]
    pub(crate) product: Option<Product>,
    /// Whether the finding names something that needs the kernel's DLM.
    #[serde(skip)]
    pub(crate) needs_kernel_dlm: bool,
}

impl Finding {
    /// Sets this finding's advice on how to fix it, in place of the general advice for its code.
    pub(crate) fn mend(&mut self, mend: impl Into<String>) -> &mut Self {
        self.mend = mend.into();
        self
    }

    /// Lowers this lint finding's severity to `Note` if `may_be_right`, meaning that the checked files do not
    /// prove a mistake.
    pub(crate) fn note_if(&mut self, may_be_right: bool) {
        if may_be_right {
            self.severity = Severity::Note;
        }
    }
}

/// Everything that one run of `lockstep lint` has found.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// The findings, worst first, then by file and line.
    pub findings: Vec<Finding>,
    /// For each product, whether Lockstep can take it over. Empty without `--takeover`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub products: Vec<Verdict>,
    /// The paths of the files that lint has read.
    #[serde(skip)]
    pub files: Vec<String>,
    /// The number of lint findings so far for each diagnostic code and severity. The newest finding is not
    /// counted yet, because its severity may still be lowered.
    #[serde(skip)]
    counts: std::collections::BTreeMap<(Code, Severity), usize>,
    /// The storage or cluster software, such as DRBD or GlusterFS, whose configuration is being checked. New
    /// findings are attributed to it.
    #[serde(skip)]
    product: Option<Product>,
}

impl Report {
    /// Runs the closure `check`, and attributes the findings that it adds to `product`.
    pub(crate) fn about<T>(&mut self, product: Product, check: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.product.replace(product);
        let result = check(self);
        self.product = outer;
        result
    }

    pub(crate) fn add(&mut self, code: Code, at: &Location, reason: impl Into<String>) -> &mut Finding {
        // The caller may still lower a finding, so it is counted when the next one arrives.
        self.findings.pop_if(|last| {
            let count = self.counts.entry((last.code, last.severity)).or_default();
            *count += 1;
            *count > SIMILAR_MAX
        });
        let entry = code.entry();
        self.findings.push(Finding {
            code,
            severity: entry.severity,
            file: at.file.to_string(),
            line: at.line,
            reason: reason.into(),
            mend: entry.mend.to_owned(),
            product: self.product,
            needs_kernel_dlm: false,
        });
        self.findings.last_mut().expect("just pushed")
    }

    pub(crate) fn unreadable(&mut self, at: &Location, error: &io::Error) -> &mut Finding {
        let finding = self.add(Code::Unreadable, at, format!("cannot be read, and was not checked: {error}"));
        if error.kind() == io::ErrorKind::PermissionDenied {
            finding.mend("run as root, or on a copy that you can read");
        }
        finding
    }

    pub(crate) fn sort(&mut self) {
        self.findings
            .sort_by_cached_key(|f| (Reverse(f.severity), f.file.clone(), f.line, f.code, f.reason.clone()));
        self.findings.dedup();
    }

    /// The exit status: 0 for nothing above notes, 1 for warnings, 2 for errors, 3 if a file could not be
    /// read or parsed.
    pub fn exit_status(&self) -> u8 {
        let status = |finding: &Finding| match (finding.code, finding.severity) {
            (Code::Unreadable | Code::Syntax, Severity::Error) => 3,
            (_, severity) => severity as u8,
        };
        self.findings.iter().map(status).max().unwrap_or(0)
    }
}
