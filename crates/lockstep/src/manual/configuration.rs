//! The pages of configuration options, from the tables that validate them.

use drbd_conf::option_help;
use drbd_conf::options::{Kind, Section, of_section};
use gluster_engine::options::{Check, Default, TABLE, VolumeOption};

use super::page::{Block, Page};

pub fn drbd(page: &mut Page) {
    page.heading("Description");
    page.text(
        "Lockstep reads /etc/drbd.conf in the syntax of DRBD 8.3 and 8.4. The sections below go into `common` or \
         into a `resource`, and `drbdadm adjust` applies changes. A minimal resource:\n\n\
         resource r0 {\n  device /dev/drbd0; disk /dev/vdb; meta-disk internal;\n  \
         on a { address 10.0.0.1:7788; }\n  on b { address 10.0.0.2:7788; }\n}",
    );
    page.heading("Sections");
    for section in [Section::Net, Section::Disk, Section::Options, Section::Startup, Section::Handlers] {
        page.push(Block::Subheading(section.name().to_owned()));
        for option in of_section(section) {
            let mut text = if option.kind == Kind::Forgotten {
                "Obsolete".to_owned()
            } else {
                option_help::help(option)
            } + ".";
            text.extend(option.name_83.map(|name| format!(" Called `{name}` in 8.3.")));
            text.extend(option.syncer_83.then_some(" Also accepted in a `syncer` section."));
            // `has_effect` is about the daemon; handlers are run by drbdadm.
            text.extend(
                (!option.has_effect && section != Section::Handlers)
                    .then_some(" Accepted, but has no effect."),
            );
            let values = if option.kind == Kind::Device {
                "RESOURCE[/VOLUME]".to_owned()
            } else {
                option_help::values(option)
            };
            page.define(format!("{} {values}", option.name), text);
        }
    }
}

pub fn corosync(page: &mut Page) {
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

pub fn volumes(page: &mut Page) {
    page.heading("Description");
    page.text("Set an option with `gluster volume set VOLUME KEY VALUE`. Keys, values and defaults are those of GlusterFS 10.3.");
    let mut options = TABLE.to_vec();
    options.sort_by_key(|option| option.key);
    options.dedup_by_key(|option| option.key);
    page.heading("Options that Lockstep implements");
    for option in &options {
        if let Some(help) = gluster_tools::option_help(option.key) {
            page.define(option.key, format!("{help}. {}", values(option)));
        }
    }
    page.heading("Other options");
    page.text(
        "These are validated, stored and written into volfiles, for the GlusterFS clients and bricks of a mixed \
         volume. Do not rely on Lockstep's own client or bricks to act on them. A brick refuses to start with \
         `server.ssl` or `network.compression`, and the client refuses to mount with `features.shard`.",
    );
    for option in options.iter().filter(|option| gluster_tools::option_help(option.key).is_none()) {
        page.define(option.key, format!("For the translator {}. {}", option.translator, values(option)));
    }
}

fn values(option: &VolumeOption) -> String {
    let range = |what: &str, min, max| match (min, max) {
        (i64::MIN, i64::MAX) => what.to_owned(),
        (_, i64::MAX) => format!("{what}, at least {min}"),
        _ => format!("{what} from {min} to {max}"),
    };
    let values = match option.check {
        Check::Any => "not validated".to_owned(),
        Check::Boolean => "`on` or `off`".to_owned(),
        Check::Int(min, max) => range("an integer", min, max),
        Check::Size(min, max) => range("bytes", min, max),
        Check::Seconds(min, max) => range("seconds", min, max),
        Check::Percent => "a percentage".to_owned(),
        Check::PercentOrSize => "a percentage or a size".to_owned(),
        Check::Path => "an absolute path".to_owned(),
        Check::Addresses => "comma-separated hosts or addresses, with `*` as a wildcard".to_owned(),
        Check::OneOf(words) => format!("`{}`", words.join("`, `")),
    };
    match option.default {
        Default::Graph(value) | Default::Own(value) if !value.is_empty() => {
            format!("Value: {values}. Default: `{value}`.")
        }
        _ => format!("Value: {values}."),
    }
}
