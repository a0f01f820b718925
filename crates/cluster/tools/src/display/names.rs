//! The error for a misspelt node or resource.

use cluster_model::{Configuration, Resource};

use crate::tool::Failure;

/// If no name is close, up to this many are listed.
const LISTED_MAX: usize = 12;

#[derive(Debug, thiserror::Error)]
#[error("there is no {kind} `{name}`{hint}")]
pub struct UnknownName {
    kind: &'static str,
    name: String,
    hint: String,
}

impl From<UnknownName> for Failure {
    fn from(error: UnknownName) -> Self {
        Self::not_found(error.to_string())
    }
}

impl UnknownName {
    pub fn new<'a>(kind: &'static str, name: &str, known: impl Iterator<Item = &'a str>) -> Self {
        let known: Vec<&str> = known.collect();
        let same = known.iter().copied().find(|own| own.eq_ignore_ascii_case(name));
        let hint = match same.or_else(|| conf::nearest(name, known.iter().copied())) {
            Some(nearest) => format!("; did you mean `{nearest}`?"),
            None if (1..=LISTED_MAX).contains(&known.len()) => {
                format!("; the cluster has {}", known.join(", "))
            }
            None => String::new(),
        };
        Self { kind, name: name.to_owned(), hint }
    }

    pub fn node(name: &str, configuration: &Configuration) -> Self {
        Self::new("node", name, configuration.nodes.iter().map(|node| node.name.as_str()))
    }

    pub fn resource(id: &str, configuration: &Configuration) -> Self {
        Self::new("resource", id, configuration.resources.iter().flat_map(Resource::names).map(|(id, _)| id))
    }
}
