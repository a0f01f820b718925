//! The errors of changing a CIB.

/// Why a statement or an adjustment cannot be applied to a CIB.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum EditError {
    #[error("there is no resource `{0}`")]
    NoResource(String),
    #[error("there is no node `{0}`")]
    NoNode(String),
    #[error("there is no object `{0}` in the configuration")]
    NoObject(String),
    #[error("there is no group `{0}`")]
    NoGroup(String),
    #[error("there is no primitive `{0}`")]
    NoPrimitive(String),
    #[error("`{member}` is not a member of the group {group}")]
    NoMember { group: String, member: String },
    #[error("`{member}` is the only member of the group {group}, which cannot be empty")]
    LastMember { group: String, member: String },
    #[error(
        "`{0}` is an invalid id: an id starts with a letter, and has only letters, digits, `_`, `-` and `.`"
    )]
    InvalidId(String),
    #[error("the id `{0}` is in use")]
    IdInUse(String),
    #[error("{resource} already has the operation {name} with the interval {interval}")]
    DuplicateOperation { resource: String, name: String, interval: String },
    #[error("{resource} refers to the operations `{shared}` of another resource: add the operation there")]
    SharedOperations { resource: String, shared: String },
    #[error("`{0}` is not a valid role")]
    InvalidRole(String),
    #[error("{container}: the resource `{member}` does not exist, or already belongs to a group or clone")]
    UnavailableMember { container: String, member: String },
    #[error(
        "another command has changed `{0}` since the editor was opened; nothing has changed. Edit it again"
    )]
    ChangedMeanwhile(String),
    #[error("<{0}> is unsupported here")]
    UnsupportedElement(String),
    #[error("fencing_topology: the configuration has no nodes yet, so name the targets")]
    TopologyWithoutNodes,
}

/// The unsupported or invalid settings that a change would add. It prints one on each line.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct NewFindings(pub(crate) Vec<String>);
