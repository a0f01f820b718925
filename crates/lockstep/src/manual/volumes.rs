//! The page of volume options, from the table that validates them.

use gluster_conf::options::{self, Default, ValueType, VolumeOption};
use gluster_conf::store::{COMPANIONS, FileKind};
use support::{Risk, Support};

use super::page::{Block, Page};

pub fn write(page: &mut Page) {
    page.heading("Description");
    page.text(
        "Set an option with `gluster volume set VOLUME KEY VALUE`. Keys, values and defaults are those of GlusterFS \
         10.3 and 11.1. Keys that start with `user.` are only stored.",
    );
    let mut options: Vec<&VolumeOption> = options::all().collect();
    options.sort_by_key(|option| option.key);
    options.dedup_by_key(|option| option.key);
    page.heading("Options that Lockstep implements");
    for option in &options {
        if let Some(help) = gluster_tools::option_help(option.key) {
            page.define(option.key, format!("{help}. {}", values(option)));
        }
    }
    page.heading("Options that need no effect");
    page.text(
        "These are validated, stored and written into volfiles, for GlusterFS's own clients and bricks.",
    );
    for option in &options {
        if let Support::NoEffect(_) = option.support {
            page.define(option.key, format!("{} {}", option.support, values(option)));
        }
    }
    page.heading("Unsupported options");
    page.text("`volume set` and `gluster adopt` refuse these. `lockstep status` names a stored one, and `volume reset` removes it.");
    for option in &options {
        if let Support::Unsupported(..) = option.support {
            page.define(option.key, describe(option.support, option.neutral_value().as_slice()));
        }
    }
    store(page);
}

/// Adds a section to a manual page that documents the files in glusterd's working directory and their keys.
fn store(page: &mut Page) {
    page.heading("Files of glusterd");
    page.text("A key that is not implemented keeps its value. `*` stands for any text; the first key that fits counts.");
    for file in FileKind::ALL {
        page.push(Block::Subheading(file.path().to_owned()));
        for (key, support, accepted) in file.keys() {
            page.define(*key, describe(*support, accepted));
        }
    }
    page.push(Block::Subheading("Other files in the working directory".to_owned()));
    for kind in COMPANIONS {
        page.define(kind.pattern, describe(kind.support, &[]));
    }
}

fn describe(support: Support, accepted: &[&str]) -> String {
    let mut text = support.to_string();
    if !accepted.is_empty() {
        text += &format!(" Accepted: `{}`.", accepted.join("`, `"));
    }
    if let Support::Unsupported(Risk::Unsafe, _) = support {
        text += " If it is stored, what it affects is held.";
    }
    text
}

fn values(option: &VolumeOption) -> String {
    let range = |what: &str, min, max| match (min, max) {
        (i64::MIN, i64::MAX) => what.to_owned(),
        (_, i64::MAX) => format!("{what}, at least {min}"),
        _ => format!("{what} from {min} to {max}"),
    };
    let values = match option.value_type {
        ValueType::Any => "not validated".to_owned(),
        ValueType::Boolean => "`on` or `off`".to_owned(),
        ValueType::Int(min, max) => range("an integer", min, max),
        ValueType::Size(min, max) => range("bytes", min, max),
        ValueType::Seconds(min, max) => range("seconds", min, max),
        ValueType::Percent => "a percentage".to_owned(),
        ValueType::PercentOrSize => "a percentage or a size".to_owned(),
        ValueType::Path => "an absolute path".to_owned(),
        ValueType::Addresses => "comma-separated hosts or addresses, with `*` as a wildcard".to_owned(),
        ValueType::OneOf(words) => format!("`{}`", words.join("`, `")),
    };
    match option.default {
        Default::Volfile(value) | Default::Translator(value) if !value.is_empty() => {
            format!("Value: {values}. Default: `{value}`.")
        }
        _ => format!("Value: {values}."),
    }
}
