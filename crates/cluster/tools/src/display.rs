//! Displays of a cluster's status, in the formats of Pacemaker 2.1, or of 1.1 for the tutorial.
//!
//! A [`Snapshot`] holds the cluster at one moment. A [`View`] of it, with [`Options`], yields text or XML.

mod fencing;
mod history;
mod names;
mod nodes;
mod options;
mod outline;
mod pacemaker_1_1;
mod reasons;
mod resources;
mod snapshot;
#[cfg(test)]
mod tests;
mod text;
mod view;
mod xml;

pub use history::{format_iso_time, format_time};
pub use names::UnknownName;
pub use options::{Options, Section};
pub use outline::Item;
pub use reasons::{DUE, reasons};
pub use resources::{NodeName, is_promoted, natural_key};
pub use snapshot::{LoadError, Snapshot, Source};
pub use text::{one_line, status_text};
pub use view::{View, base_name, primitives};
pub use xml::status_xml;

/// Prints the output of `crm status`.
pub fn print_status() -> Result<(), LoadError> {
    let snapshot = Snapshot::load_with_history()?;
    cli::print(status_text(&snapshot, &Options::full()));
    snapshot.warn_of_detached();
    Ok(())
}
