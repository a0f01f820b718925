//! Heartbeats survive an encoding round trip, and malformed input is rejected without a panic.

use std::sync::Arc;
use std::time::Duration;

use cluster_format::{
    Heartbeat, Malformed, Member, PeerEntry, QuorumRule, Standing, TOKEN_RANGE_MS, Terms, TieBreaker,
    ViewHistory, ViewId,
};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::{Strategy, any, proptest};

fn member() -> impl Strategy<Value = Member> {
    (any::<u32>(), any::<u64>()).prop_map(|(node, incarnation)| Member { node, incarnation })
}

fn view() -> impl Strategy<Value = ViewId> {
    (0..=u64::MAX / 2, member()).prop_map(|(number, coordinator)| ViewId { number, coordinator })
}

fn rows() -> impl Strategy<Value = Vec<PeerEntry>> {
    let flags = (any::<[bool; 4]>(), option::of(any::<u64>()));
    btree_map(member(), flags, 0..40).prop_map(|rows| {
        let row = |(member, (flags, granted_ns)): (_, ([bool; 4], _))| PeerEntry {
            member,
            is_reachable: flags[0],
            is_proposed: flags[1],
            is_in_view: flags[2],
            is_gone: flags[3],
            granted_ns,
        };
        rows.into_iter().map(row).collect()
    })
}

fn terms() -> impl Strategy<Value = Arc<Terms>> {
    let nodes = btree_map(1..u32::MAX, any::<(u16, bool)>(), 0..40);
    (TOKEN_RANGE_MS, nodes, any::<(u16, u32)>(), 0..5_u32, option::of(1..u64::MAX)).prop_map(
        |(token_ms, nodes, (witness_votes, expected_votes), tie_breaker, number)| {
            let standing = nodes.iter().filter(|(_, (_, stands))| *stands).map(|(node, _)| *node).collect();
            let rule = QuorumRule {
                votes: nodes.iter().map(|(node, (votes, _))| (*node, (*votes).into())).collect(),
                witness_votes: witness_votes.into(),
                expected_votes,
                tie_breaker: [TieBreaker::Lowest, TieBreaker::Highest, TieBreaker::Node(7)]
                    .get(tie_breaker as usize)
                    .copied(),
                standing: number.map(|number| Standing { number, nodes: standing }),
            };
            Arc::new(Terms { token: Duration::from_millis(token_ms), rule })
        },
    )
}

fn heartbeat() -> impl Strategy<Value = Heartbeat> {
    let permitted = [view(), view(), view(), view()].prop_map(ViewHistory);
    let views = (view(), option::of(view()), permitted);
    (member(), any::<u64>(), views, any::<[bool; 6]>(), any::<u32>(), rows(), option::of(terms())).prop_map(
        |(
            from,
            sent_ns,
            (view, accepted, write_history),
            [is_leaving, is_admitted, is_unbound, is_sole, reads_terms, is_pausing],
            weight,
            entries,
            terms,
        )| Heartbeat {
            from,
            sent_ns,
            view,
            accepted,
            write_history,
            is_leaving,
            is_admitted,
            is_unbound,
            is_sole,
            weight,
            entries,
            terms,
            reads_terms,
            is_pausing,
        },
    )
}

proptest! {
    #[test]
    fn heartbeat_round_trips(heartbeat in heartbeat()) {
        assert_eq!(Heartbeat::decode(&heartbeat.encode()), Ok(heartbeat));
    }

    #[test]
    fn malformed_heartbeats_are_rejected(mut bytes in vec(any::<u8>(), 0..400), heartbeat in heartbeat(), at in any::<usize>()) {
        let _ = Heartbeat::decode(&bytes);
        let whole = heartbeat.encode();
        assert!(Heartbeat::decode(&whole[..at % whole.len()]).is_err());
        bytes.splice(..0, whole);
        let _ = Heartbeat::decode(&bytes);
    }
}

#[test]
fn decode_errors_name_the_defect() {
    let bytes = Heartbeat::default().encode();
    assert_eq!(Heartbeat::decode(b"GET / HTTP/1.1"), Err(Malformed::BadMagic));
    let endless =
        Heartbeat { view: ViewId { number: u64::MAX, ..ViewId::default() }, ..Heartbeat::default() };
    assert_eq!(Heartbeat::decode(&endless.encode()), Err(Malformed::ViewNumber(u64::MAX)));
    let mut later = bytes.clone();
    later[5] = 9;
    assert_eq!(Heartbeat::decode(&later), Err(Malformed::Version(9)));
    let longer = [&bytes[..], &[0; 5]].concat();
    assert_eq!(Heartbeat::decode(&longer), Err(Malformed::Size { rows: 0, bytes: longer.len() }));
}
