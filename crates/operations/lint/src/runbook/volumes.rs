//! The volumes that `gluster volume` commands leave behind.

use std::collections::BTreeMap;

use super::shell::Command;
use crate::Report;
use crate::input::Location;
use crate::model::Value;
use crate::model::gluster::{Brick, Volume};

pub fn created(commands: &[Command], report: &mut Report) -> Vec<Volume> {
    let mut volumes = BTreeMap::new();
    for command in commands {
        let ["gluster", "volume" | "vol" | "v", verb, name, ref rest @ ..] = command.operands()[..] else {
            continue;
        };
        match (verb, rest) {
            ("create", _) => volumes.extend(create(name, rest, &command.at).map(|volume| (name, volume))),
            ("set", words) => {
                let pairs: &[&str] = match words {
                    ["group", group] => {
                        gluster_conf::groups::standard(group).unwrap_or_default().as_flattened()
                    }
                    words => words,
                };
                let Some(volume) = volumes.get_mut(name) else { continue };
                for [key, value] in pairs.as_chunks::<2>().0 {
                    let key = gluster_conf::options::key(key).unwrap_or(key);
                    volume.settings.insert(key.into(), Value::new(value, command.at.clone()));
                }
            }
            ("quota" | "bitrot", [switch @ ("enable" | "disable")]) => {
                if let Some(volume) = volumes.get_mut(name) {
                    volume
                        .settings
                        .insert(format!("features.{verb}"), Value::new(switch, command.at.clone()));
                }
            }
            // Nothing is predicted of a volume whose layout changes on the way.
            ("add-brick" | "remove-brick" | "replace-brick", _) => drop(volumes.remove(name)),
            _ => {}
        }
    }
    volumes.into_values().filter_map(|volume| volume.validated(report)).collect()
}

/// Parses the arguments of `gluster volume create`. Returns `None` if the layout depends on shell expansions,
/// or on a default that gluster calculates.
fn create(name: &str, words: &[&str], at: &Location) -> Option<Volume> {
    let is_unknown =
        |word: &&str| word.contains(['$', '{', '`']) || ["thin-arbiter", "disperse-data"].contains(word);
    if words.iter().any(is_unknown) || words.contains(&"disperse") != words.contains(&"redundancy") {
        return None;
    }
    let mut settings = BTreeMap::new();
    for pair in
        words.windows(2).filter(|pair| ["replica", "arbiter", "disperse", "redundancy"].contains(&pair[0]))
    {
        // `replica 2 arbiter 1` is another spelling of `replica 3 arbiter 1`.
        let count = if pair[0] == "replica" && words.contains(&"arbiter") { "3" } else { pair[1] };
        count.parse::<u32>().ok()?;
        settings.insert(format!("{}_count", pair[0]), Value::new(count, at.clone()));
    }
    let bricks: Vec<_> = words.iter().filter_map(|word| Brick::parse(word, at)).collect();
    (!bricks.is_empty()).then(|| Volume { name: name.into(), at: at.clone(), bricks, settings })
}
