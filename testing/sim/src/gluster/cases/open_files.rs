//! Files that lose their name while a mount opens or uses them.

use super::Replication::{Arbiter, Dispersed, Single, Three, TwoAuto};
use super::distribution::growing;
use super::{Shape, check, volume};

fn check_on_each_kind(script: &str) {
    for (subvolumes, replication) in [(2, Single), (2, TwoAuto), (1, Arbiter), (1, Dispersed(2, 1))] {
        check(&volume(subvolumes, replication), script);
    }
    check(&Shape { shard_bytes: Some(4), ..volume(1, Three) }, script);
}

#[test]
fn a_name_that_is_replaced_again_and_again_always_opens() {
    let replacements = ["Write b w1 + Rename b a"; 3].join(" + ");
    let reads = ["Read a"; 12].join(" + ");
    check_on_each_kind(&format!("c0 Write a w1; c0 {replacements} &; c0 {reads} !&; c1 {reads} !"));
}

#[test]
fn an_open_file_outlasts_its_name() {
    for removal in ["c1 Unlink a", "c1 Rename b a"] {
        check_on_each_kind(&format!(
            "c0 Write a w1; c0 Write b; c0 Write a p p r f w2 s m l t1 r l f &; wait 100 &; {removal}"
        ));
    }
}

#[test]
fn a_file_that_is_open_for_reading_outlasts_its_name() {
    check_on_each_kind("c0 Write a w1; c0 View a p p r f r &; wait 100 &; c1 Unlink a");
}

#[test]
fn an_idle_open_file_outlasts_its_migration_and_then_its_name() {
    let idle = ["p"; 30].join(" ");
    for replication in [Single, Three, Dispersed(2, 1)] {
        for opened in [format!("Write a {idle} r f w2 s r"), format!("View a {idle} r f")] {
            let script = format!(
                "c0 Write a w1; remount; c0 {opened} &; c3 rebalance &; until c3>b0 Unlink &; c1 Unlink a"
            );
            check(&growing(replication), &script);
        }
    }
}
