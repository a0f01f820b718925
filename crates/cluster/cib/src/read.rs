//! Reads the configuration section of a CIB into the [model](cluster_model).
//!
//! Everything is read through a [`Reader`], which marks what it hands out. Whatever has no mark at the end is looked up in
//! the [table](crate::table) and reported, so no setting can be ignored by omission.

mod alerts;
mod cluster;
mod colocations;
mod constraints;
mod dates;
mod dropped;
mod fencing;
mod leftovers;
mod locations;
mod meta;
mod operations;
mod orders;
mod pairs;
mod reach;
mod reader;
mod resources;
mod rules;

use cluster_model::{Configuration, Resource};
use jiff::ZonedDateTime;

use crate::dialect::{SCHEMA_4, schema};
use crate::element::Element;
use crate::finding::Finding;
use crate::upgrade;
use reader::Reader;

/// A CIB's configuration, and what is wrong with it.
#[derive(Debug, Default)]
pub struct Reading {
    /// Resources that an unsafe finding reaches are held.
    pub configuration: Configuration,
    /// Remarks on settings that are accepted, a sentence each.
    pub warnings: Vec<String>,
    /// The settings that are unsupported or invalid.
    pub findings: Vec<Finding>,
    /// Several nodes may write to the same data at once, so a lost node must be fenced before the others continue.
    pub needs_fencing: bool,
    /// The administrator has accepted running without the fencing that this configuration needs.
    pub accepts_data_loss: bool,
}

/// The cluster property that records the administrator's acceptance of possible data loss.
pub const ACCEPTS_DATA_LOSS: &str = "accepts-data-loss";

/// Reads a whole `<cib>` as it holds at the time `now`. The result is the same before and after a
/// [repair](crate::repair).
pub fn read(cib: &Element, now: &ZonedDateTime) -> Reading {
    let mut reading = read_without_holds(cib, now);
    reach::hold(&reading.findings, &mut reading.configuration);
    // Only Pacemaker keeps `have-watchdog` up to date.
    reading.configuration.options.has_external_fencing =
        reading.configuration.options.watchdog_timeout.is_some();
    reading.configuration.options.keeps_instances = true;
    reading
}

/// Like [`read`], but findings hold no resource: the configuration is the one that Pacemaker would act on.
pub fn read_without_holds(cib: &Element, now: &ZonedDateTime) -> Reading {
    let sections = cib.children.iter().filter(|section| section.name != "status");
    let mut cib = Element {
        name: cib.name.clone(),
        attributes: cib.attributes.clone(),
        children: sections.cloned().collect(),
        comments: Vec::new(),
        text: String::new(),
        offset: cib.offset,
    };
    if upgrade::is_needed(&cib) {
        upgrade::upgrade(cib.child_mut("configuration"));
    }
    crate::repair(&mut cib);
    let mut reader = Reader::new(&cib, now);
    let mut configuration = Configuration::default();
    let mut accepts_data_loss = false;
    if let Some(section) = reader.child(&cib, "configuration") {
        (configuration.options, accepts_data_loss) = cluster::properties(&mut reader, section);
        configuration.nodes = cluster::nodes(&mut reader, section);
        let names = resources::read(&mut reader, section, &mut configuration);
        constraints::read(&mut reader, section, names, &mut configuration);
        cluster::warn_of_leased_storage(&mut reader, &configuration);
        if schema(&cib) >= Some(SCHEMA_4) {
            dropped::report(&mut reader, section);
        }
        configuration.fence_levels = fencing::topology(&mut reader, section, &configuration);
        configuration.alerts = alerts::read(&mut reader, section);
    }
    configuration.valid_until_s = reader.valid_until_s();
    if !reader.is_exhausted() {
        leftovers::report(&mut reader, &cib);
    }
    let mut clones = configuration.resources.iter().filter_map(Resource::as_clone);
    Reading {
        needs_fencing: clones.any(|clone| clone.is_promotable && clone.promoted_max > 1),
        findings: reach::findings(&reader, &configuration),
        configuration,
        warnings: reader.into_warnings(),
        accepts_data_loss,
    }
}
