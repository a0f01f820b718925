//! The configuration language of crm shell (crmsh): one statement for each object of a CIB.
//!
//! [`read`] turns text into statements, which are elements whose members are only named. [`update`] and [`replace`]
//! put statements into a CIB, and [`show`] prints one.

mod edit;
mod lenient;
mod modify;
mod objects;
mod read;
mod references;
mod revision;
mod select;
mod show;
mod words;

pub use edit::{define, find_mut, replace, replace_selected, update};
pub use lenient::{Statement, parse_lenient};
pub use modify::{Position, add_member, add_operation, delete, erase, remove_member, rename};
pub use objects::statements_of;
pub use read::{KEYWORDS, is_keyword, read, read_lines};
pub use revision::Revision;
pub use select::{excerpt, select};
pub use show::{quoted, show};
pub use words::{Line, lines};

/// In a group or clone that has just been read: the name of what is to be there.
const MEMBER: &str = "crmsh-ref";

/// The child of `<configuration>` that a statement goes into.
fn section_of(tag: &str) -> Option<&'static str> {
    Some(match tag {
        "node" => "nodes",
        "template" | "primitive" | "group" | "clone" | "master" => "resources",
        "rsc_location" | "rsc_colocation" | "rsc_order" => "constraints",
        "tag" => "tags",
        "alert" => "alerts",
        "fencing-topology" => "fencing-topology",
        "cluster_property_set" => "crm_config",
        "rsc_defaults" => "rsc_defaults",
        "op_defaults" => "op_defaults",
        _ => return None,
    })
}
