//! The read-only commands `volume list`, `volume info`, `volume get` and `volume set help`.

use gluster_engine::Refusal;
use gluster_engine::admin::{Answer, Request};
use gluster_engine::options::{self, Check, Default};
use gluster_engine::pool::Volume;

use crate::conversation::{Failure, Gluster, out_of_turn};
use crate::{text, xml};

/// `volume list`: prints the volumes' names.
pub fn list(gluster: &Gluster) -> Result<String, Failure> {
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
pub fn info(gluster: &Gluster, name: Option<&str>) -> Result<String, Failure> {
    let mut volumes = gluster.volumes()?;
    let of_all = of_all(gluster)?;
    volumes.iter_mut().for_each(|volume| volume.options.extend_from_slice(&of_all));
    let wanted: Vec<&Volume> =
        volumes.iter().filter(|volume| name.is_none_or(|name| name == volume.name)).collect();
    if gluster.options.is_xml {
        return Ok(xml::info(&wanted, name.is_some()));
    }
    if let Some(name) = name.filter(|_| wanted.is_empty()) {
        return Err(Failure::Refused(format!("Volume {name} does not exist")));
    }
    if wanted.is_empty() {
        eprintln!("No volumes present");
    }
    Ok(wanted.iter().map(|volume| text::info(volume, gluster.is_era_2013)).collect())
}

/// Fetches the pool-wide options that are set.
fn of_all(gluster: &Gluster) -> Result<Vec<(String, String)>, Failure> {
    match gluster.ask(&Request::Options)? {
        Answer::Options(set) => Ok(set),
        _ => Err(out_of_turn()),
    }
}

/// `volume get`: prints one option or `all`, of a volume or of the pool.
pub fn get(gluster: &Gluster, name: &str, typed: &str) -> Result<String, Failure> {
    let found = if name == "all" {
        options::listed_of_all(&of_all(gluster)?, typed)
    } else {
        let volumes = gluster.volumes()?;
        let volume = volumes.into_iter().find(|volume| volume.name == name);
        let volume = volume.ok_or_else(|| Refusal(format!("Volume {name} does not exist")));
        volume.and_then(|volume| options::listed(&volume.options, typed))
    };
    match found {
        Ok(rows) if gluster.options.is_xml => Ok(xml::options(&rows)),
        Ok(rows) => Ok(text::options(rows.into_iter())),
        Err(refusal) => {
            let why = format!("volume get option: failed: {refusal}");
            Err(if gluster.options.is_xml {
                Failure::Said(xml::answered("volGetopts", &why, Some(&refusal.0)))
            } else {
                Failure::Refused(why)
            })
        }
    }
}

/// `volume set help`: prints each option with its default, its values and its support class.
pub fn set_help() -> String {
    let documented = options::all().filter(|option| option.default != Default::Unlisted);
    let entries = documented.map(|option| {
        let default = match option.default {
            Default::Graph(value) | Default::Own(value) => value,
            Default::Absent | Default::Unlisted => "(null)",
        };
        let takes = match option.check {
            Check::Any => "Text".to_owned(),
            Check::Boolean => "on or off".to_owned(),
            Check::Int(i64::MIN, i64::MAX) => "A number".to_owned(),
            Check::Int(least, i64::MAX) => format!("A number, at least {least}"),
            Check::Int(least, most) => format!("A number from {least} to {most}"),
            Check::Size(least, i64::MAX) => format!("Bytes, at least {least}; also with KB, MB, GB"),
            Check::Size(least, most) => format!("Bytes from {least} to {most}; also with KB, MB, GB"),
            Check::Seconds(least, i64::MAX) => format!("Seconds, at least {least}; also with min, hr, days"),
            Check::Seconds(least, most) => format!("Seconds from {least} to {most}; also with min, hr, days"),
            Check::Percent => "A percentage".to_owned(),
            Check::PercentOrSize => "A percentage, or bytes".to_owned(),
            Check::Path => "An absolute path".to_owned(),
            Check::Addresses => {
                "Names and addresses with * for parts of them, separated by commas".to_owned()
            }
            Check::OneOf(words) => format!("One of {}", words.join(", ")),
        };
        let translator = option.translator;
        format!(
            "Option: {}\nDefault Value: {default}\nDescription: {takes}. Of {translator}. {}\n\n",
            option.key, option.support
        )
    });
    entries.collect()
}
