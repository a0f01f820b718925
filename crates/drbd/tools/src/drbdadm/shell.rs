//! The `sh-*` commands, which print parts of the configuration for scripts, and `hidden-commands`.

use std::fmt::Write;

use clap::ValueEnum;
use drbd_conf::dump::escaped;
use drbd_conf::model::Config;

use super::Selected;
use super::cli::Cli;
use super::plan::Plan;
use super::step::VolumeRef;
use super::verb::{Group, Verb};

/// The default of the kernel module's `minor_count` parameter (`DRBD_MINOR_COUNT_DEF`).
const MINOR_COUNT_DEFAULT: usize = 32;
/// The upper limit of the kernel module's `minor_count` parameter (`DRBD_MINOR_COUNT_MAX`).
const MINOR_COUNT_MAX: usize = 255;

/// The output of an `sh-*` command that covers the whole configuration, or `None` for other commands.
pub fn global_output(cli: &Cli, config: &Config, node: &str) -> Option<String> {
    let ours =
        config.resources.iter().filter(|r| r.host(node).is_some() && r.is_stacked(node) == cli.stacked);
    Some(match cli.verb {
        Verb::ShNop => String::new(),
        Verb::ShResources => {
            let names: Vec<_> = ours.map(|resource| escaped(&resource.name.text)).collect();
            if names.is_empty() { String::new() } else { names.join(" ") + "\n" }
        }
        Verb::ShModParms => {
            let minors =
                config.resources.iter().filter_map(|r| r.host(node)).map(|h| h.volumes.len()).sum::<usize>();
            let count = config.global.minor_count.map_or_else(
                || (minors + 3).clamp(MINOR_COUNT_DEFAULT, MINOR_COUNT_MAX),
                |count| count as usize,
            );
            format!("minor_count={count}\n")
        }
        _ => return None,
    })
}

/// The output of an `sh-*` command for one resource or volume, or `None` for other commands.
pub fn resource_output(verb: Verb, plan: &Plan<'_>, selected: Selected<'_>) -> Option<String> {
    if verb == Verb::ShResource {
        return Some(format!("{}\n", selected.resource.name.text));
    }
    let of_volume: &dyn Fn(VolumeRef<'_>) -> String = match verb {
        Verb::ShDev => &|of| of.device(),
        Verb::ShUdev => &|of| udev(of, plan.always_use_volume_number()),
        Verb::ShMinor => &|of| of.minor().to_string(),
        Verb::ShLlDev => &|of| of.disk().to_owned(),
        Verb::ShMdDev => &|of| of.meta_disk().to_owned(),
        Verb::ShMdIdx => &|of| of.index_word("flexible"),
        Verb::ShIp => &|_| plan.own_address(selected.resource).unwrap_or_default(),
        Verb::ShLrOf => &|_| plan.lower(selected.resource).unwrap_or_default(),
        _ => return None,
    };
    let mut text = String::new();
    for of in plan.volumes(selected) {
        writeln!(text, "{}", of_volume(of)).expect("writing to a String cannot fail");
    }
    Some(text)
}

fn udev(of: VolumeRef<'_>, always_uses_numbers: bool) -> String {
    let name = &of.resource.name.text;
    let volume = if of.volume.is_implicit && !always_uses_numbers {
        String::new()
    } else {
        format!("/{}", of.volume.number)
    };
    let device = of.device();
    let short = |path: &str| path.strip_prefix("/dev/").unwrap_or(path).to_owned();
    format!("RESOURCE={name}{volume}\nDEVICE={}\nDISK={}", short(&device), short(of.disk()))
}

/// The output of `hidden-commands`, in the wording and layout of drbd-utils.
pub fn hidden_commands() -> String {
    const GROUPS: [(Group, &str); 3] = [
        (
            Group::Scripts,
            "These additional commands might be useful for writing\nnifty shell scripts around drbdadm:",
        ),
        (
            Group::Daemon,
            "These commands are used by the kernel part of DRBD to\ninvoke user mode helper programs:",
        ),
        (Group::Experts, "These commands ought to be used by experts and developers:"),
    ];
    let mut text = String::from("\n");
    for (group, heading) in GROUPS {
        let values = Verb::value_variants().iter().filter(|verb| verb.group() == group);
        // List an old alias before the current name.
        let words: Vec<_> = values
            .filter_map(ValueEnum::to_possible_value)
            .flat_map(|value| {
                value.get_name_and_aliases().map(str::to_owned).collect::<Vec<_>>().into_iter().rev()
            })
            .collect();
        let _ = write!(text, "{heading}\n\n");
        for row in words.chunks(2) {
            let row: String = row.iter().map(|word| format!(" {word:<34}")).collect();
            let _ = writeln!(text, "{row}");
        }
        text.push('\n');
    }
    text
}
