//! corosync.conf(5), from the tables that classify it and cluster.conf.

use cluster_conf::{CMAN_KEYS, COROSYNC_KEYS, Keys};

use super::page::{Block, Page};

pub fn write(page: &mut Page) {
    page.heading("Description");
    page.text(
        "Lockstep reads /etc/corosync/corosync.conf in the syntax of Corosync 1 to 3. Without a `nodelist`, the \
         cluster's name and nodes come from /etc/cluster/cluster.conf. Fence methods in that file are used in either \
         case.\n\nThe daemon warns of unknown keys. It runs without the unsupported ones, none of which endangers data, and \
         `lockstep status` and `lockstep lint` name them. `*` stands for all other keys of a section.",
    );
    page.heading("Sections");
    table(page, COROSYNC_KEYS);
    page.heading("Elements of cluster.conf");
    table(page, CMAN_KEYS);
}

fn table(page: &mut Page, rows: &[Keys]) {
    for section in rows.chunk_by(|a, b| a.section() == b.section()) {
        let name = section[0].section();
        page.push(Block::Subheading(if name.is_empty() { "Top level" } else { name }.to_owned()));
        for keys in section {
            page.define(Vec::from_iter(keys.names()).join(", "), keys.description());
        }
    }
}
