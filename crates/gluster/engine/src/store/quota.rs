//! `vols/VOLUME/quota.conf`, which lists the directories that have limits, and `quota.cksum`, which has its version.

use gluster_api::Refusal;
use gluster_api::quota::{LimitKind, QuotaRecord};
use gluster_format::store::StoreFile;
use uuid::Uuid;

/// Precedes records of a gfid and a [`LimitKind`].
const HEADER: &[u8] = b"GlusterFS Quota conf | version: v1.2\n";
/// Precedes gfids alone, in a file from before GlusterFS 3.7.
const OLD_HEADER: &[u8] = b"GlusterFS Quota conf | version: v1.1\n";

/// Generates `quota.conf`.
pub fn conf(record: &QuotaRecord) -> Vec<u8> {
    let limits =
        record.limits.iter().flat_map(|(gfid, kind)| gfid.into_bytes().into_iter().chain([*kind as u8]));
    HEADER.iter().copied().chain(limits).collect()
}

/// Generates `quota.cksum`. Since op-version 70000 the checksum is always 0.
pub fn checksum(record: &QuotaRecord) -> StoreFile {
    let mut file = StoreFile::default();
    file.push("cksum", 0);
    file.push("version", record.conf_version);
    file
}

/// Parses `quota.conf`. An empty file lists no limits.
///
/// # Errors
/// If the header or a kind of limit is unknown, or the last record is incomplete.
pub fn read_conf(bytes: &[u8]) -> Result<Vec<(Uuid, LimitKind)>, Refusal> {
    let (records, record_bytes) = match bytes.split_at_checked(HEADER.len()) {
        Some((HEADER, records)) => (records, 17),
        Some((OLD_HEADER, records)) => (records, 16),
        _ if bytes.is_empty() => return Ok(Vec::new()),
        _ => return Refusal::new("the header is not that of version 1.1 or 1.2"),
    };
    let read = |(number, record): (usize, &[u8])| match record.split_first_chunk::<16>() {
        Some((gfid, [] | [1])) if record.len() == record_bytes => {
            Ok((Uuid::from_bytes(*gfid), LimitKind::Usage))
        }
        Some((gfid, [2])) => Ok((Uuid::from_bytes(*gfid), LimitKind::Objects)),
        _ => Refusal::new(format!("record {number} is incomplete, or has an unknown kind of limit")),
    };
    (1..).zip(records.chunks(record_bytes)).map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_are_read_and_damage_is_refused() {
        let a = Uuid::from_u128(1);
        let b = Uuid::from_u128(2);
        let limits = vec![(a, LimitKind::Usage), (b, LimitKind::Objects)];
        let bytes = conf(&QuotaRecord { limits: limits.clone(), ..QuotaRecord::default() });
        assert_eq!(read_conf(&bytes), Ok(limits));
        assert_eq!(read_conf(&[OLD_HEADER, b.as_bytes()].concat()), Ok(vec![(b, LimitKind::Usage)]));
        assert_eq!(read_conf(b""), Ok(Vec::new()));
        for damaged in [&bytes[1..], &bytes[..bytes.len() - 1], &[HEADER, &[3; 17]].concat()] {
            assert!(read_conf(damaged).is_err());
        }
    }
}
