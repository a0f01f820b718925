//! Detects duplicate names, addresses and sections.

use std::collections::HashMap;

use conf::{Diagnostic, Span};

/// Detects duplicates in a configuration by remembering where each name that must be unique was first used.
#[derive(Debug, Default)]
pub struct Unique {
    uses: HashMap<String, Span>,
}

impl Unique {
    /// Records a use of `key` in the category `what`, which also appears in the message. A second use returns
    /// a diagnostic that shows both positions.
    pub fn claim(&mut self, what: &str, key: &str, span: Span) -> Result<(), Diagnostic> {
        match self.uses.insert(format!("{what}\0{key}"), span) {
            None => Ok(()),
            Some(first) => {
                self.uses.insert(format!("{what}\0{key}"), first);
                Err(Diagnostic::error(format!("conflicting use of {what} '{key}'"), span, "used again here")
                    .also(first, "first used here")
                    .help(format!("each {what} may be used once")))
            }
        }
    }
}
