//! Manual pages and the book's reference, from the definitions that parse command lines and configuration.

mod cib;
mod commands;
mod corosync;
mod drbd;
mod page;
mod topics;
mod volumes;

use crate::personality::{Group, PERSONALITIES, Personality};
use page::Page;
use topics::TOPICS;

/// Returns the file name of every manual page, such as `drbdadm.8`.
pub fn files() -> impl Iterator<Item = String> {
    TOPICS.iter().map(|topic| topic.file.to_owned()).chain(PERSONALITIES.iter().map(file_of))
}

fn file_of(personality: &Personality) -> String {
    let section = if personality.group == Group::Lab { 1 } else { 8 };
    format!("{}.{section}", personality.invocation().replace(' ', "-"))
}

/// Builds the manual page with this file name.
pub fn page(file: &str) -> Option<Page> {
    let (mut page, group);
    if let Some(topic) = TOPICS.iter().find(|topic| topic.file == file) {
        page = Page::new(file, topic.about);
        group = topic.group;
        (topic.write)(&mut page);
    } else {
        let personality = PERSONALITIES.iter().find(|personality| file_of(personality) == file)?;
        page = Page::new(file, &personality.about());
        group = Some(personality.group);
        commands::write(&mut page, &personality.command());
    }
    let topics =
        TOPICS.iter().filter(|topic| group.is_none() || topic.group.is_none() || topic.group == group);
    let commands = group.into_iter().flat_map(Group::members).map(file_of);
    let related = commands.chain(topics.map(|topic| topic.file.to_owned()));
    page.see_also(related.filter(|other| other != file).collect());
    Some(page)
}
