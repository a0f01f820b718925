//! A change of the configuration. It is applied again if another change overtakes its commit.

use cluster_cib::crm::{self, Position, Revision};
use cluster_cib::{EditError, Element};

use super::agents::default_provider;

pub enum Edit {
    Define(Vec<Element>),
    Update(Vec<Element>),
    Replace(Vec<Element>),
    Revise(Revision),
    Delete(Vec<String>),
    Erase { nodes: bool },
    Rename { old: String, new: String },
    AddMember { group: String, member: String, position: Position },
    RemoveMember { group: String, member: String },
    AddOperation { resource: String, op: Element },
}

impl Edit {
    /// The change by which `statements` take the place of the objects `names` of the CIB that an editor has shown.
    pub fn revise(shown: &Element, names: &[String], statements: &[Element]) -> Result<Self, EditError> {
        let mut edited = shown.clone();
        crm::replace_selected(&mut edited, names, with_providers(statements, shown))?;
        Ok(Self::Revise(Revision::between(shown, &edited)))
    }

    pub fn apply(&self, cib: &mut Element) -> Result<(), EditError> {
        match self {
            Self::Define(statements) => crm::define(cib, with_providers(statements, cib)),
            Self::Update(statements) => crm::update(cib, with_providers(statements, cib)),
            Self::Replace(statements) => crm::replace(cib, with_providers(statements, cib)),
            Self::Revise(revision) => revision.apply(cib),
            Self::Delete(ids) => crm::delete(cib, &Vec::from_iter(ids.iter().map(String::as_str))),
            Self::Erase { nodes } => {
                crm::erase(cib, *nodes);
                Ok(())
            }
            Self::Rename { old, new } => crm::rename(cib, old, new),
            Self::AddMember { group, member, position } => crm::add_member(cib, group, member, position),
            Self::RemoveMember { group, member } => crm::remove_member(cib, group, member),
            Self::AddOperation { resource, op } => crm::add_operation(cib, resource, op.clone()),
        }
    }
}

/// Chooses the provider of OCF agents that name none. `show` leaves out `heartbeat`, so an existing resource keeps
/// that provider even on a node that lacks its agent.
fn with_providers(statements: &[Element], cib: &Element) -> Vec<Element> {
    let mut existing = cib.descendants();
    existing.retain(|element| element.get("provider") == Some("heartbeat"));
    let complete = |statement: &Element| {
        let is_same = |old: &&Element| old.id() == statement.id() && old.get("type") == statement.get("type");
        match (statement.get("class"), statement.get("provider"), statement.get("type")) {
            (Some("ocf"), None, Some(name)) if !existing.iter().any(is_same) => {
                statement.clone().with("provider", default_provider(name))
            }
            _ => statement.clone(),
        }
    };
    statements.iter().map(complete).collect()
}
