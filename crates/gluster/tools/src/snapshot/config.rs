//! `snapshot config`.

use gluster_api::Refusal;
use gluster_api::snapshot::{
    ACTIVATE_ON_CREATE, AUTO_DELETE, HARD_LIMIT, Limits, SOFT_LIMIT, SnapshotCommand, SnapshotSetting,
};

use super::{Catalog, Output, Stop, execute};
use crate::session::{Cli, Failure, usage_error};
use crate::xml;

const ACTIVATE: &str = "activate-on-create";

const ABOUT_HARD: &str =
    "Changing snapshot-max-hard-limit will limit the creation of new snapshots if they exceed the new";
const ABOUT_SOFT: &str = "If Auto-delete is enabled, snap-max-soft-limit will trigger deletion of oldest snapshot, on the \
                          creation of new snapshot, when the snap-max-soft-limit is reached.";

/// Takes `key` and its number from the front of `words`, if it is there.
fn take_limit(words: &mut &[&str], key: &str) -> Result<Option<u64>, Failure> {
    let Some(rest) = words.get(1..).filter(|_| words[0] == key) else { return Ok(None) };
    let (value, rest) =
        rest.split_first().ok_or_else(|| Failure::Usage(format!("Please provide a value for {key}.")))?;
    *words = rest;
    let invalid = || Failure::Usage(format!("Please enter an integer value greater than zero for {key}"));
    value.parse().ok().filter(|value| *value > 0).map(Some).ok_or_else(invalid)
}

fn parse(volume: Option<&str>, mut words: &[&str]) -> Result<SnapshotSetting, Failure> {
    let hard = take_limit(&mut words, HARD_LIMIT)?;
    match (volume, words.first()) {
        (Some(_), Some(&SOFT_LIMIT)) => {
            return Err(Failure::Usage("Soft limit cannot be set to individual volumes.".into()));
        }
        (Some(_), Some(&key @ (AUTO_DELETE | ACTIVATE))) if hard.is_none() => {
            return Err(Failure::Usage(format!("As of now, {key} option cannot be set to volumes")));
        }
        _ => {}
    }
    match (volume, hard, take_limit(&mut words, SOFT_LIMIT)?, words) {
        (Some(volume), Some(hard), None, []) => {
            Ok(SnapshotSetting::VolumeLimit { volume: volume.into(), hard })
        }
        (None, None, None, &[AUTO_DELETE, value]) => Ok(SnapshotSetting::AutoDelete(value.into())),
        (None, None, None, &[ACTIVATE, value]) => Ok(SnapshotSetting::ActivateOnCreate(value.into())),
        (None, hard, soft_percent, []) => Ok(SnapshotSetting::Limits { hard, soft_percent }),
        _ => Err(usage_error()),
    }
}

pub fn command(gluster: &Cli, words: &[&str]) -> Result<Output, Stop> {
    let (volume, words) = match words {
        [name, rest @ ..] if ![HARD_LIMIT, SOFT_LIMIT, AUTO_DELETE, ACTIVATE].contains(name) => {
            (Some(*name), rest)
        }
        _ => (None, words),
    };
    if words.is_empty() {
        return show(&Catalog::fetch(gluster)?, volume);
    }
    let setting = parse(volume, words)?;
    let owner = volume.unwrap_or("System");
    let (hard, soft) = match setting {
        SnapshotSetting::Limits { hard, soft_percent } => (hard, soft_percent),
        SnapshotSetting::VolumeLimit { hard, .. } => (Some(hard), None),
        _ => (None, None),
    };
    let mut nodes = Vec::from_iter(volume.map(|name| xml::text("name", name)));
    nodes.extend(
        hard.map(|it| xml::text("newHardLimit", it))
            .into_iter()
            .chain(soft.map(|it| xml::text("newSoftLimit", it))),
    );
    let done = match (&setting, hard, soft) {
        (SnapshotSetting::AutoDelete(value), ..) => {
            nodes.push(xml::text("autoDelete", value));
            format!("{AUTO_DELETE} successfully set")
        }
        (SnapshotSetting::ActivateOnCreate(value), ..) => {
            nodes.push(xml::text("activateOnCreate", value));
            format!("{ACTIVATE} successfully set")
        }
        (_, Some(_), Some(_)) => {
            gluster.confirm(&format!(
                "{ABOUT_HARD} snapshot-max-hard-limit.\n{ABOUT_SOFT}\nDo you want to continue?"
            ))?;
            format!("{HARD_LIMIT} & {SOFT_LIMIT} for system set successfully")
        }
        (_, Some(_), None) => {
            gluster.confirm(&format!("{ABOUT_HARD} limit.\nDo you want to continue?"))?;
            format!("{HARD_LIMIT} for {owner} set successfully")
        }
        (_, None, _) => {
            gluster.confirm(&format!("{ABOUT_SOFT}\nDo you want to change the {SOFT_LIMIT}?"))?;
            format!("{SOFT_LIMIT} for {owner} set successfully")
        }
    };
    execute(gluster, SnapshotCommand::Configure(setting))?;
    let element = if volume.is_some() { "volumeConfig" } else { "systemConfig" };
    Ok((format!("snapshot config: {done}\n"), vec![xml::group("snapConfig", [xml::group(element, nodes)])]))
}

fn show(catalog: &Catalog, only: Option<&str>) -> Result<Output, Stop> {
    only.iter()
        .try_for_each(|name| catalog.volume(name).map(drop).map_err(|why| Refusal(format!("{why}."))))?;
    let Limits { pool_hard, soft_percent, .. } = Limits::of(&catalog.options, None);
    let switch =
        |key: &str| catalog.options.iter().find(|(own, _)| own == key).map_or("disable", |(_, value)| value);
    let deletes = switch(AUTO_DELETE);
    let activates = switch(ACTIVATE_ON_CREATE);
    let mut text = format!(
        "\nSnapshot System Configuration:\n{HARD_LIMIT} : {pool_hard}\n{SOFT_LIMIT} : {soft_percent}%\n\
         {AUTO_DELETE} : {deletes}\n{ACTIVATE} : {activates}\n\nSnapshot Volume Configuration:\n"
    );
    let mut volumes = Vec::new();
    for name in
        catalog.volumes.iter().map(|volume| &volume.name).filter(|name| only.is_none_or(|only| only == *name))
    {
        let limits = catalog.limits(name);
        let own = limits.volume_hard;
        let hard = limits.hard();
        let soft = limits.soft();
        text += &format!(
            "\nVolume : {name}\n{HARD_LIMIT} : {own}\nEffective {HARD_LIMIT} : {hard}\nEffective {SOFT_LIMIT} : {soft} ({soft_percent}%)\n"
        );
        let fields = [
            xml::text("hardLimit", own),
            xml::text("effectiveHardLimit", hard),
            xml::text("softLimit", soft),
        ];
        volumes.push(xml::group("volume", [xml::text("name", name)].into_iter().chain(fields)));
    }
    let system = [
        xml::text("hardLimit", pool_hard),
        xml::text("softLimit", format!("{soft_percent}%")),
        xml::text("autoDelete", deletes),
        xml::text("activateOnCreate", activates),
    ];
    Ok((
        text,
        vec![xml::group(
            "snapConfig",
            [xml::group("systemConfig", system), xml::group("volumeConfig", volumes)],
        )],
    ))
}
