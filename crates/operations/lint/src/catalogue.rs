//! Every kind of finding. The table in `codes` feeds findings, `--explain`, `--list` and docs/lint-codes.md.

use std::fmt;

use crate::Severity;

/// The name, severity and explanatory texts of one kind of lint finding ([`Code`]).
pub(crate) struct Entry {
    pub name: &'static str,
    /// The highest severity with which `lockstep lint` can report this kind of problem.
    pub severity: Severity,
    pub summary: &'static str,
    background: &'static str,
    /// The advice on how to fix this kind of lint finding, used when an individual finding has no advice of
    /// its own.
    pub mend: &'static str,
}

macro_rules! codes {
    ($($code:ident $name:literal $severity:ident $summary:literal $background:literal $mend:literal;)*) => {
        /// Identifies a kind of configuration problem that `lockstep lint` can report.
        #[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, clap::ValueEnum, serde::Serialize)]
        pub enum Code {
            $(#[doc = $summary] #[value(name = $name)] #[serde(rename = $name)] $code,)*
        }

        impl Code {
            /// Every kind of problem that `lockstep lint` can report, in the order of docs/lint-codes.md.
            pub const ALL: &[Self] = &[$(Self::$code),*];

            pub(crate) fn entry(self) -> super::Entry {
                match self {
                    $(Self::$code => super::Entry {
                        name: $name,
                        severity: crate::Severity::$severity,
                        summary: $summary,
                        background: $background,
                        mend: $mend,
                    },)*
                }
            }
        }
    };
}

mod codes;

pub use codes::Code;

impl Code {
    /// Explains this kind of lint finding and how to fix it, in Markdown paragraphs.
    pub fn explanation(self) -> String {
        let Entry { severity, summary, background, mend, .. } = self.entry();
        format!("{summary} ({severity}).\n\n{background}\n\nFix: {mend}.\n")
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.entry().name)
    }
}
