//! corosync.conf(5), from the table that validates the file.

use super::page::{Block, Page};

pub fn write(page: &mut Page) {
    page.heading("Description");
    page.text(
        "Lockstep reads /etc/corosync/corosync.conf in the syntax of Corosync 1 to 3, and warns of unknown keys in \
         the sections below. Without a `nodelist`, the cluster's name and nodes come from \
         /etc/cluster/cluster.conf. Fence methods in that file are used in either case.",
    );
    page.heading("Sections");
    for (section, keys) in cluster_conf::known_keys() {
        page.push(Block::Subheading(if section.is_empty() { "Top level" } else { section }.to_owned()));
        let mut ignored = Vec::new();
        for (key, help) in keys {
            match help {
                Some(help) => page.define(key, format!("{help}.")),
                None => ignored.push(key),
            }
        }
        if !ignored.is_empty() {
            page.text(&format!("Accepted without effect: `{}`.", ignored.join("`, `")));
        }
    }
}
