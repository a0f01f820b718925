//! What `volume geo-replication status` says about the pool's own secondaries.

use gluster_api::geo::{CopyStatus, GeoCommand};
use gluster_api::{Request, Response};
use jiff::Timestamp;
use observe::text::{duration, printable};

use super::status::time;
use crate::session::{Cli, Failure, unexpected_response};
use crate::xml;

pub fn request(gluster: &Cli, volume: Option<&str>) -> Result<Vec<CopyStatus>, Failure> {
    match gluster.request(&Request::Geo(GeoCommand::Copies { volume: volume.map(str::to_owned) }))? {
        Response::Copies(copies) => Ok(copies),
        _ => Err(unexpected_response()),
    }
}

pub fn text(copy: &CopyStatus) -> String {
    let ago = |seconds: u64| {
        let age_s = Timestamp::now().as_second().cast_unsigned().saturating_sub(seconds);
        format!("{} ({} ago)", time(seconds), duration(age_s))
    };
    let tense = if copy.is_released { "was" } else { "is" };
    let mut text = format!(
        "Volume {} {tense} the geo-replication secondary of {}\n",
        copy.volume,
        printable(&copy.primary)
    );
    let complete = copy.complete_s.map_or("unknown: a comparison has not finished".to_owned(), ago);
    text += &format!("Complete up to: {complete}\n");
    for brick in &copy.unknown_bricks {
        text += &format!("Except for: the subvolume of {brick}, which is new, replaced or out of reach\n");
    }
    text + &format!("Written by a client: {}\n", copy.foreign_write_s.map_or("no".to_owned(), ago))
}

pub fn node(copy: &CopyStatus) -> xml::Node {
    let time = |seconds: Option<u64>| seconds.map_or("N/A".to_owned(), time);
    let fields = [
        xml::text("name", &copy.volume),
        xml::text("primary", printable(&copy.primary)),
        xml::text("complete_up_to", time(copy.complete_s)),
        xml::text("written_by_client", time(copy.foreign_write_s)),
        xml::text("session_deleted", u8::from(copy.is_released)),
    ];
    let unknown = copy.unknown_bricks.iter().map(|brick| xml::text("unknown_brick", brick));
    xml::group("copy", fields.into_iter().chain(unknown))
}
