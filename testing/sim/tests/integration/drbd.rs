//! Tests that the DRBD simulation is deterministic and that its regression seeds pass.

/// The same seed gives the same events and the same content of both disks.
#[test]
fn a_seed_replays() {
    for seed in [0, 3, 6, 17] {
        let first = sim::drbd::run(seed, false);
        let again = sim::drbd::run(seed, false);
        assert_eq!(first.trace_hash, again.trace_hash, "seed {seed}");
        assert_eq!(first.events, again.events, "seed {seed}");
        assert!(first.requests > 0, "seed {seed} does something");
    }
    assert_ne!(sim::drbd::run(0, false).trace_hash, sim::drbd::run(1, false).trace_hash);
}

/// Seeds that once failed, each with the defect that it exposed.
#[rustfmt::skip]
const REGRESSION_SEEDS: &[u64] = &[
    // --- Lost writes or differing disks ---
    // A fenced peer lost its power, and was only Outdated when it returned.
    3001148,
    // A sync target that was being detached missed its last blocks.
    3002974,
    // A write started while I/O was suspended for the lost peer.
    9006189,
    // A new UUID was generated before the writes that the peer had lost were marked.
    5226014,
    // A write completed although the new UUID that it waited for was lost with the disk.
    5183386, 5241099,
    // A source considered its peer in sync after the resync had been refused.
    5207329,
    // A diskless Primary wrote to its peer's disk, and then accepted its own stale disk.
    5075376,
    // `outdate` made a connected Inconsistent disk UpToDate, as upstream does.
    10052056,
    // I/O resumed without a new UUID on a disconnected disk that had returned.
    10360117,
    // A diskless Primary used a sync target that was still preparing as if it were UpToDate.
    10581598, 10589737,
    // A suspended Primary got its disk back, and its peer had lost acknowledged writes.
    20001462,
    // Attach while connected: a Primary that loses the connection while Negotiating needs a new UUID, and
    // two nodes that attach at once must not compare UUIDs before each knows of the other's disk.
    23636, 38475,
    // A Primary's disk failed between an attaching peer's UUIDs and its state.
    2078174,
    // A sync source agreed to the target's promotion, and crashed before it had recorded the end of the resync.
    4002980,
    // A Primary finished its resync and completed writes, and the source crashed before it had recorded the end.
    6121560,
    // A source had agreed to a disconnect, and a late resync acknowledgement cleared the bit of a newer write.
    11377424,
    // A peer reconnected while I/O was suspended for fencing, and lost its power before it had flushed.
    11415546,
    // A write bypassed a Primary's Negotiating disk, which then failed with the only record of it.
    11612903,
    // A write had failed on the source's disk, and was acknowledged because the sync target had it.
    11916685,
    // A diskless Primary held back finished writes, and completed them after it had attached a disk that lacked them.
    12021344,
    // A Primary read from its Inconsistent disk, although the source had failed before it sent its bitmap.
    12222046,
    // One of two Primaries detached, missed the other's new UUID, and continued from its stale disk.
    12596079,
    // Writes that only the failed local disk had were withheld, and completed after a resync from the peer.
    12730656,
    // A suspended Primary kept its UUID when its crashed peer returned, and was upgraded before the resync began.
    716, 1177,

    // --- False or missed split brains ---
    // A source crashed before its sync UUID was durable.
    6590, 6861,
    // A source lost its target several times before the resync started.
    5188851, 5200223, 5287629, 5291003,
    // A target sent the sync UUID as its current UUID.
    5144416, 5145724,
    // Two Primaries lost each other while one was about to become a sync target.
    10249050,

    // --- Hangs and panics ---
    // A bitmap from before a lost connection was sent after it, and the resync never finished.
    3008326, 3008386, 3008951,
    // A disk whose state could not be decided stayed Negotiating.
    9058,
    // A Primary disconnected cleanly from a diskless peer, and waited for it to be fenced.
    9000060,
    // A peer that had only one of the two sockets kept answering pings.
    10005456,
    // A lost peer's write had just been granted its range lock.
    10363573,
    // Packets were still in flight for an aborted resync.
    10027384, 10061908,
    // A disk failed while I/O was suspended for the lost peer, which caused a panic.
    3003033,
    // With protocol B, the NegAck for one packet of a write was taken for a protocol error.
    4063675,
    // A detaching source answered the target's state, and the target started a second handshake.
    11612956,
    // Both nodes attached, one of them twice, and both became the source.
    12247994,

    // --- Errors in the simulation's own model or administrator ---
    // The administrator did not demote or disconnect before an attach, as upstream requires.
    3004113, 3005783, 9000147, 9001198,
    // The administrator left a Primary without current data in place.
    5149618, 5183112, 5245236, 5256678,
    // Two faults were counted as one.
    3006800, 3013183, 3025280, 5055828, 5081323,
    // A lost Primary's writes were still in flight.
    5020194, 5254338,
    // A packet was corrupted at the very end of the run.
    5165452, 5200672,
    // A disk failed before the peer's power cut was noticed.
    10177668,
    // A policy had resolved a split brain.
    10374550,
    // An acknowledgement was in flight when a disk was lost.
    10395878, 5800,
    // With protocol A, an invalidated Primary lost the connection before its last writes had arrived.
    6100661,
    // A split brain recovery was interrupted before its resync, and the policy then chose the other victim.
    6107163,
    // A victim's abandoned writes were looked up in the winner's model.
    12258502,

    // --- Causes that were not recorded per seed ---
    // Among these: writes that a fenced peer had not confirmed before its power failed, a disk that returned
    // to serve a diskless Primary, and protocol B writes that were dropped with the connection.
    5014631, 5083217, 5101469, 5109786, 5109828, 5139709, 5148470, 5195439, 5215782, 5285794, 5049146,
    5165726,
    // Other former failures.
    0, 2, 8, 33, 40, 50, 65, 84, 132, 148, 223, 308, 527, 537, 542, 597, 706, 741, 879, 983, 1048, 1073,
    1388, 1390, 1484, 1551, 1620, 1756, 1841, 1892, 1898, 1901, 1960, 1984, 2144, 2744, 2773, 2777, 2993,
    3608, 3754, 3908, 4003, 7453, 8152, 10569, 11078, 12329, 24678, 50406, 52023, 60181, 60259, 82051,
    82683, 91066, 94391, 96013, 100186, 2001692, 1030, 5501, 640194, 900120, 900731, 1000627, 1003712,
    1004950, 1005645, 1005744, 1005963, 1006362, 1007288, 1007319, 1008501, 1011938,
];

#[test]
fn regression_seeds_pass() {
    for &seed in REGRESSION_SEEDS {
        let outcome = sim::drbd::run(seed, false);
        assert_eq!(outcome.fault, None, "seed {seed}");
    }
}
