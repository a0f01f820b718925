//! Every kind of finding. The table in `codes` feeds findings, `--explain`, `--list` and docs/lint-codes.md.

use std::fmt;

use crate::Severity;

/// One row of the table.
pub(crate) struct Entry {
    pub name: &'static str,
    /// The highest that its findings have.
    pub severity: Severity,
    pub summary: &'static str,
    background: &'static str,
    /// For findings that have no more specific advice.
    pub mend: &'static str,
}

macro_rules! codes {
    ($($code:ident $name:literal $severity:ident $summary:literal $background:literal $mend:literal;)*) => {
        /// The kind of a finding.
        #[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, clap::ValueEnum, serde::Serialize)]
        pub enum Code {
            $(#[doc = $summary] #[value(name = $name)] #[serde(rename = $name)] $code,)*
        }

        impl Code {
            /// In the order of the reference.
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
    /// What it means and what to do, in Markdown paragraphs.
    pub fn explanation(self) -> String {
        let Entry { severity, summary, background, mend, .. } = self.entry();
        format!("{summary} ({severity}).\n\n{background}\n\nMend: {mend}.\n")
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.entry().name)
    }
}
