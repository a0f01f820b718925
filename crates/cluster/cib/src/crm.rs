//! The words of crm shell: a statement a line, which a backslash at its end continues.

mod constraints;
mod edit;
mod objects;
mod read;
mod show;
mod survey;
mod words;

pub use edit::{delete, find_mut, replace, update};
pub use read::read;
pub use show::{quoted, show};
pub use survey::{Statement, survey};

/// In a group or clone that has just been read: the name of what is to be there.
const MEMBER: &str = "crmsh-ref";

/// The child of `<configuration>` that a statement goes into.
fn section_of(tag: &str) -> Option<&'static str> {
    Some(match tag {
        "node" => "nodes",
        "primitive" | "group" | "clone" | "master" => "resources",
        "rsc_location" | "rsc_colocation" | "rsc_order" => "constraints",
        "fencing-topology" => "fencing-topology",
        "cluster_property_set" => "crm_config",
        "rsc_defaults" => "rsc_defaults",
        "op_defaults" => "op_defaults",
        _ => return None,
    })
}
