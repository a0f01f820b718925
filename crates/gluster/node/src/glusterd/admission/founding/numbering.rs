//! Numbers the bricks of a new volume so that the changelogs in its directories blame whom they blamed before.

use std::collections::{BTreeMap, BTreeSet};

use gluster_api::Refusal;
use gluster_engine::pool::NewVolume;

use super::{KEEP_ONE, Used};

/// The volume's name and the number in a brick id.
fn split(id: &str) -> Option<(&str, u32)> {
    let (name, number) = id.rsplit_once("-client-")?;
    Some((name, number.parse().ok()?))
}

/// Returns `None` if the usual numbers will do.
pub(super) fn choose(new: &NewVolume, sets: &[&[Used<'_>]]) -> Result<Option<Vec<u32>>, Refusal> {
    let mut kept = BTreeMap::new();
    for set in sets {
        for (stale, id) in find_blamed(set, new.geometry.set_size())? {
            let Some((name, number)) = split(id) else { continue };
            if name != new.name {
                return Refusal::new(format!(
                    "{} has missed changes in volume {name}, and would count as current under another name. Create \
                     the volume as {name}, and let it heal. Or name an empty directory instead",
                    stale.brick
                ));
            }
            if kept.values().any(|taken| *taken == number) {
                return Err(unclear(set, id));
            }
            kept.insert(stale.index, number);
        }
    }
    let used = || sets.iter().copied().flatten();
    let blamed: BTreeSet<u32> = used()
        .flat_map(|it| &it.past.blamed)
        .filter_map(|id| split(id).filter(|(name, _)| *name == new.name))
        .map(|(_, number)| number)
        .collect();
    let usual = new.usual_numbers();
    let mut spare = (0..).filter(|number| !usual.contains(number) && !blamed.contains(number));
    let choose = |(index, number): (usize, &u32)| {
        let is_taken = kept.values().any(|taken| taken == number)
            || (blamed.contains(number) && used().any(|it| it.index == index));
        kept.get(&index).copied().or_else(|| if is_taken { spare.next() } else { Some(*number) })
    };
    let numbers: Vec<u32> = usual.iter().enumerate().filter_map(choose).collect();
    Ok((numbers != usual).then_some(numbers))
}

/// The directories of a set that its changelogs blame, each with its former id.
///
/// A directory without a place is found by elimination: one that blames an id is not that brick, unless it has never
/// been filled.
fn find_blamed<'a>(set: &[Used<'a>], set_size: usize) -> Result<Vec<(Used<'a>, &'a str)>, Refusal> {
    let recorded = |it: &Used<'a>| Some(it.past.place.as_ref()?.own()?.id.as_str());
    let ids: BTreeSet<&str> = set.iter().flat_map(|it| &it.past.blamed).map(String::as_str).collect();
    let mut found: Vec<(Used<'a>, &'a str)> = Vec::new();
    for id in ids {
        if let Some(stale) = set.iter().find(|it| recorded(it) == Some(id)) {
            found.push((*stale, id));
            continue;
        }
        let unrecorded = || set.iter().filter(|it| recorded(it).is_none());
        match Vec::from_iter(unrecorded().filter(|it| !it.past.blamed.contains(id)))[..] {
            // The blamed brick has been left out.
            [] if unrecorded().count() == 0 || set.len() < set_size => {}
            [stale] if found.iter().all(|(known, _)| known.index != stale.index) => found.push((*stale, id)),
            _ => return Err(unclear(set, id)),
        }
    }
    Ok(found)
}

fn unclear(set: &[Used<'_>], id: &str) -> Refusal {
    Refusal(format!(
        "The former brick {id} has missed changes, and nothing shows which of {} it is, so self-heal could copy in the \
         wrong direction. 'getfattr -d -m trusted.afr -e hex FILE' shows whom a copy blames. {KEEP_ONE}",
        Vec::from_iter(set.iter().map(|it| it.brick.to_string())).join(", ")
    ))
}
