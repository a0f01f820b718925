//! Pacemaker's cluster information base (CIB): which resources exist, and where they may run.
//!
//! The XML ([`Element`]) is stored as it is, including the parts that Lockstep does not interpret. [`crm`]
//! converts it to and from crm shell syntax, and [`read`] turns it into the scheduler's configuration.
//!
//! The resource manager and the tools call these functions on a document in memory; neither conversion runs
//! an agent or changes a resource.

#![forbid(unsafe_code)]

mod adjust;
pub mod crm;
mod dialect;
mod element;
mod error;
mod finding;
mod iso8601;
mod read;
mod redact;
mod repair;
mod status;
pub mod table;
mod upgrade;
mod value;

pub use adjust::{adjust, enter_node, find_resource};
pub use dialect::schema;
pub use element::{Element, NotXml};
pub use error::{EditError, NewFindings};
pub use finding::{Fault, Finding, validate_change};
pub use iso8601::parse_date_time;
pub use read::{ACCEPTS_DATA_LOSS, Reading, read, read_without_holds};
pub use redact::{HIDDEN, redact};
pub use repair::{MANDATORY_SECTIONS, duplicate_id, repair};
pub use status::{StatusError, check_schedulable, read_status, write_status};
pub use value::{duration, is_yes, score};

/// Pacemaker refuses a configuration with a greater one than its own: this one is of 1.1.16 and all that came after it.
const FEATURE_SET: &str = "3.0.11";

/// A cluster of which nothing is known.
pub fn empty() -> Element {
    let mut cib = Element::new("cib")
        .with("crm_feature_set", FEATURE_SET)
        .with("validate-with", "pacemaker-3.0")
        .with("epoch", "0")
        .with("num_updates", "0")
        .with("admin_epoch", "0");
    let mut configuration = Element::new("configuration");
    configuration.children.extend(["crm_config", "nodes", "resources", "constraints"].map(Element::new));
    cib.children.push(configuration);
    cib
}
