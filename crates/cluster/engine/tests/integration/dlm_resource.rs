//! The granting rules of one resource: a table of cases, and invariants over random operations.

use cluster_engine::dlm::{Callback, Flags, LVB_BYTES, LockId, LockQueues, LockResult, Mode};
use proptest::prelude::*;

use Mode::{Cr, Cw, Ex, Nl, Pr, Pw};

/// Builds the id of the test lock `number`, owned by node 1.
fn id(number: u32) -> LockId {
    (1, number)
}

/// Applies a comma-separated list of operations to one DLM resource, and returns their results as text. For
/// lock 1, `1 EX` requests, `1>PR` converts, `1-` unlocks and `1x` cancels. Suffixes set flags: `?` NOQUEUE,
/// `q` QUECVT, `d` CONVDEADLK, `h` HEADQUE.
fn play(script: &str) -> String {
    let mut resource = LockQueues::default();
    let mut results = Vec::new();
    for operation in script.split(", ") {
        let mut out = Vec::new();
        let number = id(operation[..1].parse().unwrap());
        let rest = operation[1..].trim_end_matches(['?', 'q', 'd', 'h']);
        let flags = operation[1 + rest.len()..].chars().fold(Flags::default(), |flags, letter| {
            flags.union(match letter {
                '?' => Flags::NO_QUEUE,
                'q' => Flags::QUEUE_CONVERSION,
                'd' => Flags::CONVDEADLK,
                _ => Flags::HEAD_QUEUE,
            })
        });
        let mode = |name: &str| {
            let names = ["NL", "CR", "CW", "PR", "PW", "EX"];
            Mode::ALL[names.iter().position(|known| *known == name).unwrap()]
        };
        let result = match &rest[..1] {
            "-" => resource.unlock(number, flags, [0; LVB_BYTES], &mut out),
            "x" => resource.cancel(number, &mut out),
            ">" => resource.convert(number, mode(&rest[1..]), flags, [0; LVB_BYTES], &mut out),
            _ => resource.request(number, mode(&rest[1..]), flags, true, &mut out),
        };
        let callbacks = out.iter().map(|callback| match callback {
            Callback::Granted((_, lock)) => format!(" +{lock}"),
            Callback::Blocking((_, lock), mode) => format!(" {lock}!{mode:?}"),
        });
        results.push(format!("{result:?}{}", callbacks.collect::<String>()));
    }
    results.join(", ")
}

#[test]
fn scripted_cases_give_the_expected_callbacks() {
    for (script, expected) in [
        ("1 PR, 2 PR, 3 EX, 1-, 2-", "Granted, Granted, Queued 1!Ex 2!Ex, Unlocked, Unlocked +3"),
        // A later request waits its turn even though its mode is compatible.
        ("1 PR, 2 EX, 3 PR, 1-, 2-", "Granted, Queued 1!Ex, Queued, Unlocked +2 2!Pr, Unlocked +3"),
        ("1 EX, 2 PR?, 1>NL, 2 PR?", "Granted, Busy, Granted, Granted"),
        // Two readers both convert to EX: the second conversion would deadlock.
        ("1 PR, 2 PR, 1>EX, 2>EX, 2-", "Granted, Granted, Queued 2!Ex, Deadlock, Unlocked +1"),
        ("1 PR, 2 PR, 1>EX, 2>EXd, 1-", "Granted, Granted, Queued 2!Ex, Queued +1 1!Ex, Unlocked +2"),
        // A conversion overtakes earlier ones unless it has QUECVT.
        ("1 NL, 2 PR, 3 NL, 1>EX, 3>PR", "Granted, Granted, Granted, Queued 2!Ex, Granted 3!Ex"),
        (
            "1 NL, 2 PR, 3 NL, 1>EX, 3>PRq, 2-",
            "Granted, Granted, Granted, Queued 2!Ex, Queued, Unlocked +1 1!Pr",
        ),
        ("1 PR, 2 EX, 3 PRh, 1>NL, 2x", "Granted, Queued 1!Ex, Queued, Granted +3 3!Ex, Cancelled"),
        ("1 EX, 1>PR, 1x, 1-, 1-", "Granted, Granted, NoOp, Unlocked, NoOp"),
    ] {
        assert_eq!(play(script), expected, "{script}");
    }
}

#[test]
fn the_lvb_is_passed_on_and_invalidated() {
    let mut resource = LockQueues::default();
    let mut out = Vec::new();
    let value = [7; LVB_BYTES];
    assert_eq!(resource.request(id(1), Ex, Flags::VALBLK, true, &mut out), LockResult::Granted);
    assert_eq!(resource.convert(id(1), Nl, Flags::VALBLK, value, &mut out), LockResult::Granted);
    assert_eq!(resource.request(id(2), Pr, Flags::VALBLK, true, &mut out), LockResult::Granted);
    let lock = resource.lock(id(2)).unwrap();
    assert_eq!((lock.lvb, lock.is_lvb_invalid), (value, false));
    resource.unlock(id(2), Flags::default(), value, &mut out);
    // A PW holder that dies invalidates the value block.
    resource.request((2, 9), Pw, Flags::VALBLK, true, &mut out);
    resource.finish_recovery(&[9].into(), &mut out);
    assert_eq!(resource.lvb(), None);
    assert_eq!(resource.convert(id(1), Cr, Flags::VALBLK, value, &mut out), LockResult::Granted);
    assert!(resource.lock(id(1)).unwrap().is_lvb_invalid);
    assert_eq!(resource.convert(id(1), Ex, Flags::VALBLK, value, &mut out), LockResult::Granted);
    assert_eq!(resource.convert(id(1), Cw, Flags::VALBLK, value, &mut out), LockResult::Granted);
    assert_eq!(resource.lvb(), Some(&value));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 2000, ..ProptestConfig::default() })]

    /// Granted modes are always compatible, and the first waiter always conflicts with a granted lock.
    #[test]
    fn granted_modes_are_compatible_and_waiters_are_blocked(operations in prop::collection::vec((0_u8..8, 1_u32..7, 0_usize..6, 0_u32..8), 1..60)) {
        let mut resource = LockQueues::default();
        for (what, number, mode, letters) in operations {
            let mode = Mode::ALL[mode];
            let mut out = Vec::new();
            // HEADQUE is left out: as in the kernel, such a request waits for the next change even if it
            // could be granted.
            let all = [Flags::NO_QUEUE, Flags::CONVDEADLK, Flags::QUEUE_CONVERSION];
            let chosen = all.into_iter().enumerate().filter(|(at, _)| letters >> at & 1 == 1);
            let flags = chosen.fold(Flags::default(), |flags, (_, flag)| flags.union(flag));
            let value = [0; LVB_BYTES];
            match what {
                0 => drop(resource.unlock(id(number), flags, value, &mut out)),
                1 => drop(resource.cancel(id(number), &mut out)),
                2..=4 if resource.lock(id(number)).is_none() => {
                    resource.request(id(number), mode, flags, true, &mut out);
                }
                _ => drop(resource.convert(id(number), mode, flags, value, &mut out)),
            }
            let locks: Vec<_> = resource.locks().collect();
            for (at, lock) in locks.iter().enumerate() {
                let allows = |other: &&&cluster_engine::dlm::Lock| {
                    other.granted.zip(lock.granted).is_none_or(|(a, b)| a.is_compatible_with(b))
                };
                prop_assert!(locks[..at].iter().all(|other| allows(&other)), "{locks:?}");
            }
            if let Some(first) = locks.iter().find(|lock| lock.requested.is_some()) {
                let wanted = first.requested.unwrap();
                let blocks = |lock: &&&cluster_engine::dlm::Lock| {
                    lock.id != first.id && lock.granted.is_some_and(|mode| !mode.is_compatible_with(wanted))
                };
                prop_assert!(locks.iter().any(|lock| blocks(&lock)), "no lock blocks the waiter: {locks:?}");
            }
        }
    }
}
