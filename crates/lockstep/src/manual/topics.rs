//! The manual pages for file formats and topics, as opposed to commands.

use super::commands::{self, sentence};
use super::page::{Block, Page};
use super::{cib, corosync, drbd, volumes};
use crate::personality::{GROUPS, Group};

/// A manual page that is not about a single command.
pub struct Topic {
    /// The page's file name, `NAME.SECTION`.
    pub file: &'static str,
    pub about: &'static str,
    /// The group of commands that the manual page relates to, or `None` if it concerns all of them.
    pub group: Option<Group>,
    pub write: fn(&mut Page),
}

pub const TOPICS: &[Topic] = &[
    Topic { file: "lockstep.1", about: "Clustered storage in user space", group: None, write: overview },
    Topic {
        file: "lockstep-drbd.conf.5",
        about: "Options of drbd.conf",
        group: Some(Group::Drbd),
        write: drbd::write,
    },
    Topic {
        file: "lockstep-corosync.conf.5",
        about: "Keys of corosync.conf",
        group: Some(Group::Cluster),
        write: corosync::write,
    },
    Topic {
        file: "lockstep-cib.5",
        about: "Elements and options of the CIB and of crm text",
        group: Some(Group::Cluster),
        write: cib::write,
    },
    Topic {
        file: "lockstep-volume-options.7",
        about: "Options of GlusterFS volumes",
        group: Some(Group::Gluster),
        write: volumes::write,
    },
    Topic { file: "lockstep-environment.7", about: "Environment variables", group: None, write: environment },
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

/// The documented environment variables. `cargo xtask book` fails if the program uses a `LOCKSTEP_` variable
/// that is missing here.
const VARIABLES: &[(&str, &str)] = &[
    ("LOCKSTEP_ERA", "With `2013`, tools print the formats of DRBD 8.3 and of that year's crm and gluster."),
    ("LOCKSTEP_HOLDER", "Internal: the descriptor through which a worker reaches its supervisor."),
    (
        "LOCKSTEP_DRBD_FRONTEND",
        "What the DRBD daemon makes /dev/drbdN from: loop or ublk. The default is ublk where the kernel has it.",
    ),
    ("LOCKSTEP_LAB", "The lab that `nova` and `lockstep lab` use; the same as `--lab`."),
    ("LOCKSTEP_LOG", "The daemons' log level: error, warn, info (the default), debug or trace."),
    ("LOCKSTEP_LOG_FORMAT", "The format of log files: text (the default) or json."),
    ("LOCKSTEP_LOG_TARGET", "Where daemons log: auto (the default), journal or file."),
    ("LOCKSTEP_NODE_NAME", "Internal: the cluster node name that crm-fence-peer.sh gets as its host name."),
    ("LOCKSTEP_NO_FUSE_RESEND", "For tests: new mounts and devices keep their requests as before Linux 6.9."),
    ("LOCKSTEP_PROGRAM", "Internal: the program through which a DRBD handler reads /proc/drbd."),
    ("LOCKSTEP_PROTOCOL_MAX", "The highest DRBD protocol version to offer, from 86 to 101 (the default)."),
    ("LOCKSTEP_RUN", "The directory of sockets and runtime state (default /run/lockstep)."),
    ("LOCKSTEP_TLS_DIR", "The directory of the node's certificates (default /etc/lockstep/tls)."),
    ("LOCKSTEP_EVENT", "Set for hooks: the type of the event."),
    ("LOCKSTEP_SEVERITY", "Set for hooks: the event's severity."),
    ("LOCKSTEP_MESSAGE", "Set for hooks: the event's text."),
    ("LOCKSTEP_KIND", "Set for hooks: the kind of object concerned."),
    ("LOCKSTEP_NAME", "Set for hooks: the object's name."),
    ("LOCKSTEP_CODE", "Set for hooks: the condition's code, if any."),
    ("LOCKSTEP_ITEM", "Set for hooks: the condition's item, if any."),
    ("NO_COLOR", "If set, turns automatic colour off."),
    ("VISUAL, EDITOR", "The editor of `crm configure edit` (default vi)."),
];

fn environment(page: &mut Page) {
    page.heading("Environment");
    VARIABLES.iter().for_each(|(name, help)| page.define(*name, *help));
}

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
            let name = node.attribute("name").unwrap_or_default();
            let text = sentence(description.text().unwrap_or_default());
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
