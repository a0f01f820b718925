//! The read-only commands `volume list`, `volume info`, `volume get` and `volume set help`.

use gluster_api::snapshot::{HARD_LIMIT, SOFT_LIMIT};
use gluster_api::{Refusal, Request, Response, Volume};
use gluster_conf::options::{self, Default, OP_VERSION, OP_VERSION_10, Release, ValueType};

use crate::session::{Cli, Failure, unexpected_response};
use crate::{snapshot, text, xml};

/// `volume list`: prints the volumes' names.
pub fn list(gluster: &Cli) -> Result<String, Failure> {
    let volumes = gluster.volumes()?;
    if gluster.options.is_xml {
        let mut nodes = vec![xml::text("count", volumes.len())];
        nodes.extend(volumes.iter().map(|volume| xml::text("volume", &volume.name)));
        return Ok(xml::done(vec![xml::group("volList", nodes)]));
    }
    if volumes.is_empty() {
        eprintln!("No volumes present in cluster");
    }
    Ok(volumes.iter().map(|volume| format!("{}\n", volume.name)).collect())
}

/// `volume info`: prints the configuration of one volume, or of all if `name` is `None`.
pub fn info(gluster: &Cli, name: Option<&str>) -> Result<String, Failure> {
    let mut volumes = gluster.volumes()?;
    let mut of_all = global_options(gluster)?;
    of_all.retain(|(key, _)| ![HARD_LIMIT, SOFT_LIMIT].contains(&key.as_str()));
    volumes.iter_mut().for_each(|volume| volume.options.extend_from_slice(&of_all));
    let origins = snapshot::origins(gluster);
    let wanted = volumes.iter().filter(|volume| name.is_none_or(|name| name == volume.name));
    let wanted: Vec<(&Volume, usize)> =
        wanted.map(|it| (it, origins.iter().filter(|name| **name == it.name).count())).collect();
    if gluster.options.is_xml {
        return Ok(xml::info(&wanted, name.is_some()));
    }
    if let Some(name) = name
        && wanted.is_empty()
    {
        return Err(Failure::Refused(format!("Volume {name} does not exist")));
    }
    if wanted.is_empty() {
        eprintln!("No volumes present");
    }
    Ok(wanted.iter().map(|(volume, snapshots)| text::info(volume, *snapshots, gluster.is_era_2013)).collect())
}

/// Fetches the pool-wide options that are set.
fn global_options(gluster: &Cli) -> Result<Vec<(String, String)>, Failure> {
    match gluster.request(&Request::Options)? {
        Response::Options(set) => Ok(set),
        _ => Err(unexpected_response()),
    }
}

fn op_version(gluster: &Cli) -> Result<u32, Failure> {
    match gluster.request(&Request::OpVersion)? {
        Response::OpVersion(version) => Ok(version),
        _ => Err(unexpected_response()),
    }
}

/// `volume get`: prints one option or `all`, of a volume or of the pool.
pub fn get(gluster: &Cli, name: &str, typed: &str) -> Result<String, Failure> {
    let op_version = op_version(gluster)?;
    let of_pool = || {
        let mut set = global_options(gluster)?;
        set.push((OP_VERSION.into(), op_version.to_string()));
        Ok(options::list_global(&set, typed))
    };
    let found = if name == "all" {
        of_pool()?
    } else {
        let volumes = gluster.volumes()?;
        let volume = volumes.into_iter().find(|volume| volume.name == name);
        let volume = volume.ok_or_else(|| Refusal(format!("Volume {name} does not exist")));
        match volume {
            Ok(_) if options::key(typed).is_ok_and(options::is_global) => of_pool()?,
            volume => {
                volume.and_then(|volume| options::list(&volume.options, typed, Release::of(op_version)))
            }
        }
    };
    match found {
        Ok(rows) if gluster.options.is_xml => Ok(xml::options(&rows)),
        Ok(rows) => Ok(text::options(rows.into_iter())),
        Err(refusal) => {
            let reason = format!("volume get option: failed: {refusal}");
            Err(if gluster.options.is_xml {
                Failure::Stdout(xml::operation_result("volGetopts", &reason, Some(&refusal.0)))
            } else {
                Failure::Refused(reason)
            })
        }
    }
}

/// `volume set help`: prints each option with its default, its values and its support class.
pub fn set_help(gluster: &Cli) -> String {
    // Help is also of use while glusterd is down.
    let release = Release::of(op_version(gluster).unwrap_or(OP_VERSION_10));
    let documented = options::all()
        .filter(|option| option.default != Default::Unlisted && !release.has_dropped(option.key));
    let entries = documented.map(|option| {
        let default = match release.default_of(option) {
            Default::Volfile(value) | Default::Translator(value) => value,
            Default::Absent | Default::Unlisted => "(null)",
        };
        let takes = match option.value_type {
            ValueType::Any => "Text".to_owned(),
            ValueType::Boolean => "on or off".to_owned(),
            ValueType::Int(i64::MIN, i64::MAX) => "A number".to_owned(),
            ValueType::Int(least, i64::MAX) => format!("A number, at least {least}"),
            ValueType::Int(least, most) => format!("A number from {least} to {most}"),
            ValueType::Size(least, i64::MAX) => format!("Bytes, at least {least}; also with KB, MB, GB"),
            ValueType::Size(least, most) => format!("Bytes from {least} to {most}; also with KB, MB, GB"),
            ValueType::Seconds(least, i64::MAX) => {
                format!("Seconds, at least {least}; also with min, hr, days")
            }
            ValueType::Seconds(least, most) => {
                format!("Seconds from {least} to {most}; also with min, hr, days")
            }
            ValueType::Percent => "A percentage".to_owned(),
            ValueType::PercentOrSize => "A percentage, or bytes".to_owned(),
            ValueType::Path => "An absolute path".to_owned(),
            ValueType::Addresses => {
                "Names and addresses with * for parts of them, separated by commas".to_owned()
            }
            ValueType::OneOf(words) => format!("One of {}", words.join(", ")),
        };
        let translator = option.translator;
        format!(
            "Option: {}\nDefault Value: {default}\nDescription: {takes}. Of {translator}. {}\n\n",
            option.key, option.support
        )
    });
    entries.collect()
}
