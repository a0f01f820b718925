//! Settings that Lockstep cannot serve, and the rule that a change must not add one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use support::{Risk, Unsupported};

use crate::error::NewFindings;
use crate::{Element, read_without_holds};

/// What is wrong with a setting.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// Lockstep lacks the feature.
    Unsupported,
    /// Pacemaker would not accept it either.
    Invalid,
    /// It names a resource that does not exist.
    UnknownResource,
}

/// A setting of a CIB that is unsupported or invalid. Its texts hold no secret.
#[derive(Clone, Debug)]
pub struct Finding {
    pub(crate) what: Unsupported,
    pub(crate) fault: Fault,
    /// How often the CIB has it in the same object.
    pub(crate) uses: usize,
    pub(crate) held: BTreeSet<String>,
    /// The held primitives whose own definition it concerns, and the fence devices of a topology that it concerns.
    pub(crate) doubted: BTreeSet<String>,
    pub(crate) offset: usize,
}

impl Finding {
    /// The setting and the object that has it.
    pub fn setting(&self) -> &str {
        &self.what.setting
    }

    /// What ignoring it could do.
    pub fn risk(&self) -> Risk {
        self.what.risk
    }

    /// What is wrong.
    pub fn fault(&self) -> Fault {
        self.fault
    }

    /// The primitives that are held because of it, dependents included.
    pub fn held(&self) -> &BTreeSet<String> {
        &self.held
    }

    /// Its byte offset in the text that the CIB was read from.
    pub fn offset(&self) -> usize {
        self.offset
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.fault {
            Fault::Unsupported => self.what.fmt(f),
            Fault::Invalid | Fault::UnknownResource => {
                write!(f, "{} is invalid: {}", self.what.setting, self.what.reason)
            }
        }
    }
}

/// Decides whether `new` may replace `old`. Findings that `old` already has do not count, so that repairs, standby and
/// maintenance work in a cluster that has some.
///
/// # Errors
/// The findings that `new` adds, one on each line.
pub fn validate_change(old: &Element, new: &Element) -> Result<(), NewFindings> {
    // Settings are checked whether or not their date rules hold, so any time will do.
    let findings = |cib: &Element| {
        read_without_holds(cib, &Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC)).findings
    };
    let before: BTreeMap<Unsupported, usize> =
        findings(old).into_iter().map(|old| (old.what, old.uses)).collect();
    let is_old = |finding: &Finding| before.get(&finding.what).is_some_and(|uses| *uses >= finding.uses);
    let added: Vec<String> =
        findings(new).iter().filter(|finding| !is_old(finding)).map(Finding::to_string).collect();
    if added.is_empty() { Ok(()) } else { Err(NewFindings(added)) }
}
