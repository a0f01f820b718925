//! Pages that are not about a single personality.

use super::commands::{self, sentence};
use super::page::{Block, Page};
use crate::personality::{GROUPS, Group};

/// One such page.
pub struct Topic {
    /// `NAME.SECTION`.
    pub file: &'static str,
    pub about: &'static str,
    /// The commands it concerns; none for all.
    pub group: Option<Group>,
    pub write: fn(&mut Page),
}

pub const TOPICS: &[Topic] = &[
    Topic { file: "lockstep.1", about: "Clustered storage in user space", group: None, write: overview },
    Topic {
        file: "lockstep-agents.7",
        about: "OCF resource agents and their parameters",
        group: Some(Group::Cluster),
        write: agents,
    },
    Topic {
        file: "lockstep-scenario.5",
        about: "Fault timelines for `lockstep lab play`",
        group: Some(Group::Lab),
        write: scenario,
    },
];

fn overview(page: &mut Page) {
    commands::write(page, &crate::command_line());
    page.heading("Commands");
    for (group, heading) in GROUPS {
        page.push(Block::Subheading((*heading).to_owned()));
        group.members().for_each(|member| page.push(Block::Link(super::file_of(member), member.about())));
    }
}

fn scenario(page: &mut Page) {
    page.heading("Description");
    page.text(lab::SCENARIO_MANUAL);
}

fn agents(page: &mut Page) {
    page.heading("Agents");
    for xml in [drbd_tools::OCF_METADATA.to_owned()].into_iter().chain(cluster_tools::ocf::all_metadata()) {
        let options = roxmltree::ParsingOptions { allow_dtd: true, ..Default::default() };
        let document =
            roxmltree::Document::parse_with_options(&xml, options).expect("built-in metadata is XML");
        for node in document.descendants() {
            let Some(description) = node.children().find(|child| child.has_tag_name("longdesc")) else {
                continue;
            };
            let (name, text) = (
                node.attribute("name").unwrap_or_default(),
                sentence(description.text().unwrap_or_default()),
            );
            if node.has_tag_name("parameter") {
                page.define(
                    name,
                    text + if node.attribute("required") == Some("1") { " Required." } else { "" },
                );
            } else {
                page.push(Block::Subheading(format!("ocf:lockstep:{name}")));
                page.text(&text);
            }
        }
    }
}
