//! What a CIB says is to run.
//!
//! Everything is read through a [`Reader`], which marks what it hands out. Whatever has no mark at the end is looked up in
//! the [table](crate::table) and reported, so no setting can be ignored by omission.

mod cluster;
mod constraints;
mod fencing;
mod leftovers;
mod operations;
mod reach;
mod reader;
mod resources;
mod rules;
#[allow(dead_code)]
mod table;

use cluster_resources::{CloneMode, Configuration, Unit};

use crate::element::Element;
use crate::finding::Finding;
use crate::read::ACCEPTS_DATA_LOSS;
use reader::Reader;

/// What is wanted, and what of the CIB is not taken into account, for who has configured it.
#[derive(Debug, Default)]
pub struct UnpackedCib {
    /// What is wanted. Resources that an unsafe finding affects are held.
    pub configuration: Configuration,
    /// Remarks on settings that are accepted, a sentence each.
    pub warnings: Vec<String>,
    /// The settings that are unsupported or invalid.
    pub findings: Vec<Finding>,
    /// Several nodes may write to the same data at a time: one that is lost has to be turned off before the others go on.
    pub needs_fencing: bool,
    /// The administrator has accepted running without the fencing that this configuration needs.
    pub accepts_data_loss: bool,
}

/// Reads a whole `<cib>`. The result is the same before and after a [repair](crate::repair).
pub fn unpack(cib: &Element) -> UnpackedCib {
    let mut cib: Element = cib.clone();
    crate::repair(&mut cib);
    let mut reader: Reader<'_> = Reader::new(&cib);
    let mut configuration = Configuration::default();
    let mut accepts_data_loss = false;
    if let Some(section) = reader.child(&cib, "configuration") {
        let properties = cluster::properties(&mut reader, section, &mut configuration);
        accepts_data_loss = properties.accepts_data_loss;
        cluster::nodes(&mut reader, section, &mut configuration);
        let names = resources::read(&mut reader, section, &properties, &mut configuration);
        constraints::read(&mut reader, section, &names, &mut configuration);
        fencing::topology(&mut reader, section, &mut configuration);
    }
    leftovers::report(&mut reader, &cib);
    let findings: Vec<Finding> = reach::contain(&reader, &mut configuration);
    let is_shared =
        |unit: &Unit| matches!(unit.clone_mode, CloneMode::Promotable(_, promoted) if promoted > 1);
    UnpackedCib {
        needs_fencing: configuration.units.iter().any(is_shared),
        configuration,
        warnings: reader.into_warnings(),
        findings,
        accepts_data_loss,
    }
}

fn role(text: &str) -> Option<cluster_resources::Role> {
    match text.to_ascii_lowercase().as_str() {
        "stopped" => Some(cluster_resources::Role::Stopped),
        "started" | "slave" | "unpromoted" => Some(cluster_resources::Role::Started),
        "master" | "promoted" => Some(cluster_resources::Role::Promoted),
        _ => None,
    }
}
