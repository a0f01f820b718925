//! drbd.conf(5), from the table that validates the file.

use drbd_conf::option_help;
use drbd_conf::options::{Kind, Section, of_section};
use drbd_conf::statements::STATEMENTS;
use drbd_conf::v9::options::OPTIONS_9;
use support::Support;

use super::page::{Block, Page};

pub fn write(page: &mut Page) {
    page.heading("Description");
    page.text(
        "Lockstep reads /etc/drbd.conf in the syntax of DRBD 8.3 and 8.4, and of DRBD 9 for two nodes. The sections below go into `common` or \
         into a `resource`, and `drbdadm adjust` applies changes. A minimal resource:\n\n\
         resource r0 {\n  device /dev/drbd0; disk /dev/vdb; meta-disk internal;\n  \
         on a { address 10.0.0.1:7788; }\n  on b { address 10.0.0.2:7788; }\n}",
    );
    page.heading("Sections");
    for section in [Section::Net, Section::Disk, Section::Options, Section::Startup, Section::Handlers] {
        page.push(Block::Subheading(section.name().to_owned()));
        for option in of_section(section) {
            let mut text =
                if option.kind == Kind::Obsolete { "Obsolete".to_owned() } else { option_help::help(option) }
                    + ".";
            text.extend(option.name_83.map(|name| format!(" Called `{name}` in 8.3.")));
            text.extend(option.syncer_83.then_some(" Also accepted in a `syncer` section."));
            text.extend((option.support != Support::Implemented).then(|| format!(" {}", option.support)));
            let values = if option.kind == Kind::Device {
                "RESOURCE[/VOLUME]".to_owned()
            } else {
                option_help::values(option)
            };
            page.define(format!("{} {values}", option.name), text);
        }
    }
    page.heading("Options of DRBD 9");
    page.text("`fencing` may also stand in the `net` section.");
    for option in OPTIONS_9 {
        page.define(
            format!("{} ({})", option.definition.name, option.definition.section.name()),
            option.describe(),
        );
    }
    page.heading("Other keywords");
    page.text("A file with an unknown or unsupported keyword is refused. `options` in a host section is ignored, as by drbdadm 8.4.");
    for (keywords, support) in STATEMENTS {
        page.define(keywords.join(", "), support.to_string());
    }
}
