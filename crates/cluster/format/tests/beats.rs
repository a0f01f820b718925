//! Heartbeats survive an encoding round trip, and malformed input is rejected without a panic.

use cluster_format::{Beat, History, Malformed, Member, Row, ViewId};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::{Strategy, any, proptest};

fn member() -> impl Strategy<Value = Member> {
    (any::<u32>(), any::<u64>()).prop_map(|(node, life)| Member { node, life })
}

fn view() -> impl Strategy<Value = ViewId> {
    (any::<u64>(), member()).prop_map(|(number, representative)| ViewId { number, representative })
}

fn rows() -> impl Strategy<Value = Vec<Row>> {
    let said = (any::<[bool; 4]>(), option::of(any::<u64>()));
    btree_map(member(), said, 0..40).prop_map(|rows| {
        let row = |(member, (said, granted_ns)): (_, ([bool; 4], _))| Row {
            member,
            is_heard: said[0],
            is_wanted: said[1],
            is_in_view: said[2],
            is_gone: said[3],
            granted_ns,
        };
        rows.into_iter().map(row).collect()
    })
}

fn beat() -> impl Strategy<Value = Beat> {
    let permitted = [view(), view(), view(), view()].prop_map(History);
    let views = (view(), option::of(view()), permitted);
    (member(), any::<u64>(), views, any::<[bool; 3]>(), any::<u32>(), rows()).prop_map(
        |(from, sent_ns, (view, accepted, permitted), [leaves, is_admitted, is_free], weight, rows)| Beat {
            from,
            sent_ns,
            view,
            accepted,
            permitted,
            leaves,
            is_admitted,
            is_free,
            weight,
            rows,
        },
    )
}

proptest! {
    #[test]
    fn heartbeat_round_trips(beat in beat()) {
        assert_eq!(Beat::decode(&beat.encode()), Ok(beat));
    }

    #[test]
    fn malformed_heartbeats_are_rejected(mut bytes in vec(any::<u8>(), 0..400), beat in beat(), at in any::<usize>()) {
        let _ = Beat::decode(&bytes);
        let whole = beat.encode();
        assert!(Beat::decode(&whole[..at % whole.len()]).is_err());
        bytes.splice(..0, whole);
        let _ = Beat::decode(&bytes);
    }
}

#[test]
fn what_is_wrong_is_named() {
    let bytes = Beat::default().encode();
    assert_eq!(Beat::decode(b"GET / HTTP/1.1"), Err(Malformed::Foreign));
    let mut later = bytes.clone();
    later[5] = 9;
    assert_eq!(Beat::decode(&later), Err(Malformed::Version(9)));
    let longer = [&bytes[..], &[0; 5]].concat();
    assert_eq!(Beat::decode(&longer), Err(Malformed::Size { rows: 0, bytes: longer.len() }));
}
