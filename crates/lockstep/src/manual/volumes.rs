//! The page of volume options, from the table that validates them.

use gluster_engine::options::{Check, Default, TABLE, VolumeOption};

use super::page::Page;

pub fn write(page: &mut Page) {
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
