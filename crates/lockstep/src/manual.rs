//! Manual pages, from the definitions that parse the command lines and print the help.

use std::io;

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};

/// Columns of help shown as it is.
const HELP_COLUMNS: usize = 76;

/// One page.
pub struct Page {
    /// Name of the program, with `-` for blanks.
    pub name: &'static str,
    /// Section of the manual.
    pub section: u8,
    source: Source,
}

/// Where a page's text comes from.
enum Source {
    /// What parses the command line.
    CommandLine(fn() -> Command),
    /// One line for NAME, and the help as it is printed.
    Help(&'static str, fn() -> String),
}

/// Every page.
pub const PAGES: &[Page] = &[
    Page {
        name: "lockstep",
        section: 1,
        source: Source::Help("clustered storage in user space", crate::overview),
    },
    Page { name: "nova", section: 1, source: Source::CommandLine(lab::nova_command_line) },
    Page { name: "lockstep-bench", section: 1, source: Source::CommandLine(siege::command_line) },
    Page { name: "lockstep-lab", section: 1, source: Source::CommandLine(lab::lab_command_line) },
    Page {
        name: "lockstep-scenario",
        section: 5,
        source: Source::Help("timelines of faults for lockstep lab play", || lab::SCENARIO_MANUAL.to_owned()),
    },
    Page {
        name: "lockstep-mount-health",
        section: 8,
        source: Source::CommandLine(gluster_mount::mount_health_command_line),
    },
    Page { name: "drbdadm", section: 8, source: Source::CommandLine(drbd_tools::drbdadm_command_line) },
    Page { name: "drbdsetup", section: 8, source: Source::CommandLine(drbd_tools::drbdsetup_command_line) },
    Page {
        name: "drbdmeta",
        section: 8,
        source: Source::Help("meta-data of a DRBD device that is not in use", || {
            drbd_tools::DRBDMETA_USAGE.to_owned()
        }),
    },
    Page {
        name: "lockstep-drbd",
        section: 8,
        source: Source::Help("the DRBD daemon of this server", || drbd_node::USAGE.to_owned()),
    },
    Page {
        name: "mount.gfs2",
        section: 8,
        source: Source::Help("mount a GFS2 file system", || gfs2_mount::USAGE.to_owned()),
    },
    Page {
        name: "mount.fuse.gfs2",
        section: 8,
        source: Source::Help("mount a GFS2 file system", || gfs2_mount::USAGE.to_owned()),
    },
    Page {
        name: "mount.fuseblk.gfs2",
        section: 8,
        source: Source::Help("remount a GFS2 file system", || gfs2_mount::USAGE.to_owned()),
    },
    Page {
        name: "mount.glusterfs",
        section: 8,
        source: Source::Help("mount a GlusterFS volume", || gluster_mount::USAGE.to_owned()),
    },
    Page { name: "mkfs.gfs2", section: 8, source: Source::CommandLine(gfs2_tools::mkfs_gfs2_command_line) },
    Page { name: "gfs2_grow", section: 8, source: Source::CommandLine(gfs2_tools::gfs2_grow_command_line) },
    Page { name: "gfs2_jadd", section: 8, source: Source::CommandLine(gfs2_tools::gfs2_jadd_command_line) },
    Page { name: "tunegfs2", section: 8, source: Source::CommandLine(gfs2_tools::tunegfs2_command_line) },
    Page { name: "lockstep-cluster", section: 8, source: Source::CommandLine(cluster_node::command_line) },
    Page {
        name: "lockstep-witness",
        section: 8,
        source: Source::CommandLine(cluster_node::witness_command_line),
    },
    Page {
        name: "corosync-quorumtool",
        section: 8,
        source: Source::Help("who is in the cluster, and whether it has a majority", || {
            cluster_tools::QUORUMTOOL_USAGE.to_owned()
        }),
    },
    Page {
        name: "corosync-cfgtool",
        section: 8,
        source: Source::Help("which nodes of the cluster are heard", || {
            cluster_tools::CFGTOOL_USAGE.to_owned()
        }),
    },
    Page {
        name: "cman_tool",
        section: 8,
        source: Source::Help("who is in the cluster", || cluster_tools::CMAN_TOOL_USAGE.to_owned()),
    },
    Page { name: "dlm_tool", section: 8, source: Source::CommandLine(cluster_tools::dlm_tool_command_line) },
    Page {
        name: "crm",
        section: 8,
        source: Source::Help("what runs where in the cluster", || cluster_tools::CRM_USAGE.to_owned()),
    },
    Page {
        name: "crm_mon",
        section: 8,
        source: Source::Help("show what runs where in the cluster", || {
            cluster_tools::CRM_MON_USAGE.to_owned()
        }),
    },
    Page { name: "cibadmin", section: 8, source: Source::CommandLine(cluster_tools::cibadmin_command_line) },
    Page {
        name: "crm_attribute",
        section: 8,
        source: Source::CommandLine(cluster_tools::crm_attribute_command_line),
    },
    Page {
        name: "crm_master",
        section: 8,
        source: Source::CommandLine(cluster_tools::crm_attribute_command_line),
    },
    Page {
        name: "fence_openstack",
        section: 8,
        source: Source::CommandLine(cluster_tools::fence_openstack_command_line),
    },
    Page { name: "lockstep-gfs2", section: 8, source: Source::CommandLine(gfs2_tools::gfs2_command_line) },
    Page {
        name: "gluster",
        section: 8,
        source: Source::Help("servers and volumes of a GlusterFS pool", gluster_tools::usage),
    },
    Page { name: "glusterd", section: 8, source: Source::CommandLine(gluster_node::glusterd_command_line) },
    Page {
        name: "glusterfsd",
        section: 8,
        source: Source::CommandLine(gluster_node::glusterfsd_command_line),
    },
    Page {
        name: "glfsheal",
        section: 8,
        source: Source::Help("list pending heals and resolve split brains", || {
            gluster_mount::GLFSHEAL_USAGE.to_owned()
        }),
    },
    Page {
        name: "gluster-rebalance",
        section: 8,
        source: Source::CommandLine(gluster_mount::rebalance_command_line),
    },
    Page {
        name: "glustershd",
        section: 8,
        source: Source::CommandLine(gluster_mount::glustershd_command_line),
    },
];

impl Page {
    /// Name of its file below share/man/manN.
    pub fn file_name(&self) -> String {
        format!("{}.{}", self.name, self.section)
    }

    /// Its text for man(1).
    ///
    /// # Errors
    /// None that is not the writer's, and it writes to memory.
    pub fn render(&self) -> io::Result<Vec<u8>> {
        let mut text = Vec::new();
        match self.source {
            Source::CommandLine(command) => self.command_line(command(), &mut text)?,
            Source::Help(purpose, help) => {
                self.man(Command::new(self.name)).render_title(&mut text)?;
                let mut page = Roff::new();
                page.control("SH", ["NAME"]);
                page.text([roman(format!("{} - {purpose}", self.name))]);
                page.control("SH", ["DESCRIPTION"]);
                as_it_is(&mut page, &help());
                self.see_also(&mut page);
                page.to_writer(&mut text)?;
            }
        }
        Ok(text)
    }

    fn command_line(&self, mut command: Command, text: &mut Vec<u8>) -> io::Result<()> {
        // Each subcommand's help then starts with all the words to type.
        command.build();
        let man = self.man(command.clone());
        man.render_title(text)?;
        let mut page = Roff::new();
        page.control("SH", ["NAME"]);
        let purpose = command.get_about().map(ToString::to_string).unwrap_or_default();
        page.text([roman(format!("{} - {purpose}", self.name))]);
        page.to_writer(text)?;
        man.render_synopsis_section(text)?;
        man.render_description_section(text)?;
        man.render_options_section(text)?;
        let mut page = Roff::new();
        let mut visible = command.get_subcommands().filter(|sub| !sub.is_hide_set()).peekable();
        if visible.peek().is_some() {
            page.control("SH", ["COMMANDS"]);
        }
        for subcommand in visible {
            page.control("SS", [subcommand.get_name()]);
            // What every command takes stands in OPTIONS.
            let own =
                subcommand.clone().mut_args(|arg| if arg.is_global_set() { arg.hide(true) } else { arg });
            let help = own.term_width(HELP_COLUMNS).render_help().to_string();
            as_it_is(&mut page, &help);
        }
        if let Some(after) = command.get_after_help() {
            page.control("SH", ["NOTES"]);
            page.text([roman(after.to_string())]);
        }
        self.see_also(&mut page);
        page.to_writer(text)
    }

    fn man(&self, command: Command) -> Man {
        let version = concat!("lockstep ", env!("CARGO_PKG_VERSION"));
        Man::new(command)
            .title(self.name)
            .section(self.section.to_string())
            .source(version)
            .manual("Lockstep")
    }

    fn see_also(&self, page: &mut Roff) {
        page.control("SH", ["SEE ALSO"]);
        let others = PAGES.iter().filter(|other| other.name != self.name);
        let mut words = Vec::new();
        for other in others {
            let comma = if words.is_empty() { "" } else { ", " };
            words.extend([roman(comma), bold(other.name), roman(format!("({})", other.section))]);
        }
        page.text(words);
    }
}

/// Lines that stand as they are.
fn as_it_is(page: &mut Roff, help: &str) {
    page.control("nf", []);
    for line in help.lines() {
        page.text([roman(line.trim_end())]);
    }
    page.control("fi", []);
}

/// The page of that file name.
pub fn page(file_name: &str) -> Option<&'static Page> {
    PAGES.iter().find(|page| page.file_name() == file_name)
}

#[cfg(test)]
mod tests {
    use super::{PAGES, page};
    use crate::personality::PERSONALITIES;

    fn text(file_name: &str) -> String {
        let page = page(file_name).expect("a page");
        String::from_utf8(page.render().expect("rendering")).expect("UTF-8")
    }

    #[test]
    fn every_linked_name_has_a_page() {
        for personality in PERSONALITIES.iter().filter(|p| p.link.is_some()) {
            assert!(PAGES.iter().any(|page| page.name == personality.name), "{}", personality.name);
        }
    }

    #[test]
    fn pages_carry_every_visible_word_and_option() {
        for (file_name, words) in [
            ("lockstep.1", &["drbdadm", "nova", "\\-\\-names"][..]),
            ("nova.1", &["volume\\-attach", "\\-\\-display\\-name", "v4\\-fixed\\-ip"]),
            ("lockstep-lab.1", &["fault", "power\\-cut", "\\-\\-all"]),
            ("lockstep-bench.1", &["siege", "\\-\\-concurrent", "Exit status"]),
            ("lockstep-scenario.5", &["within TIME..TIME", "one\\-of", "power\\-cut $1"]),
            ("drbdadm.8", &["create\\-md", "\\-\\-overwrite\\-data\\-of\\-peer", "SEE ALSO"]),
            ("drbdsetup.8", &["c\\-max\\-rate", "Highest pace of a resync", "discard\\-zero\\-changes"]),
            ("lockstep-drbd.8", &["upgrade", "daemon"]),
            ("mkfs.gfs2.8", &["Name of the lock table", "SEE ALSO"]),
            ("lockstep-gfs2.8", &["Explain a block", "journal0"]),
            ("tunegfs2.8", &["lockproto=NAME"]),
            ("mount.gfs2.8", &["quota=off|account|on"]),
            ("gluster.8", &["volume create <NEW\\-VOLNAME>", "peer probe", "\\-\\-mode=script"]),
            ("glusterd.8", &["\\-\\-no\\-daemon", "majority"]),
            ("glusterfsd.8", &["\\-\\-volfile"]),
        ] {
            let text = text(file_name);
            for word in words {
                assert!(text.contains(word), "{file_name} lacks {word}:\n{text}");
            }
        }
        assert!(!text("lockstep-lab.1").contains("server\\-init"), "hidden commands stay hidden");
    }
}
