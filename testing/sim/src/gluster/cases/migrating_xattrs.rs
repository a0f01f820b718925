//! Regression scripts for xattrs and modes during migration and `remove-brick`.

use super::Replication::{Single, Three};
use super::distribution::growing;
use super::{Shape, check, volume};
use crate::gluster::shape::Rebalance;

/// The configuration of a simulation in which `remove-brick` drains the second subvolume, which is the
/// metadata subvolume (MDS) of the directory `d`.
fn shrinking() -> Shape {
    Shape { rebalance: Some(Rebalance::RemoveBrick), ..volume(2, Single) }
}

#[test]
fn getxattr_does_not_read_a_retired_source() {
    check(
        &growing(Single),
        "c0 Write a w0; c0 SetXattr a; remount; c0 Stat a
         on c3>b0 SetAttr #1 1000: kill c3; c3 rebalance; c1 Chmod a; c1 GetXattr a
         c1 SetXattr a !; c0 GetXattr #1 !",
    );
}

#[test]
fn a_link_file_in_the_place_of_a_source_is_not_taken_for_the_file() {
    check(
        &growing(Single),
        "c0 Write a w0; c0 SetXattr a; remount; c0 Stat a; c3 rebalance
         c1 Mkdir d; c1 Mkdir e; c1 Link a d/a; c1 Link a e/a; c0 GetXattr #1 !",
    );
}

#[test]
fn remove_brick_does_not_undo_a_setxattr_on_a_directory() {
    check(
        &shrinking(),
        "c0 Mkdir d; c0 SetXattr d; remount; c0 Stat d; c3 rebalance &; until GetXattr #1 &; c0 SetXattr #1",
    );
}

#[test]
fn a_lookup_does_not_undo_a_chmod_on_the_subvolumes_that_stay() {
    check(&shrinking(), "c0 Mkdir d; remount; c0 Stat d; c3 rebalance; c1 Stat d &; c0 Chmod #1");
}

#[test]
fn a_chmod_that_only_a_leaving_subvolume_has_is_not_acknowledged() {
    check(&shrinking(), "c0 Mkdir d; remount; c0 Stat d; c3 rebalance; cut b0; c0 Chmod #1");
}

#[test]
fn a_removexattr_counts_after_a_switch_that_has_reached_one_brick() {
    check(
        &growing(Three),
        "c0 Write a w0; c0 SetXattr a; remount; c0 Stat a
         on c3>b4 SetAttr #1 700: kill c3; c3 rebalance; c0 RemoveXattr #1 !",
    );
}

#[test]
fn the_recovery_of_a_switch_does_not_bring_back_a_removed_acl() {
    check(
        &growing(Single),
        "c0 Write a w0; c0 SetAcl a; remount
         on c3>b1 SetXattr #1 system.posix_acl_access: kill c3; c3 rebalance; c0 RemoveAcl a !",
    );
}

#[test]
fn a_file_has_its_acl_between_the_two_last_steps_of_a_switch() {
    check(
        &growing(Single),
        "c0 Write a w0; c0 SetAcl a; remount; on c3>b1 SetAttr #1 700: kill c3; c3 rebalance; c0 GetXattr a !",
    );
}

#[test]
fn a_power_cut_in_a_switch_does_not_take_an_attribute_from_one_replica() {
    check(
        &growing(Three),
        "c0 Write a w0; c0 SetXattr a; sync; remount
         on c3>b5 SetAttr #1 700: power b3, power b4, power b5; c3 rebalance",
    );
}

#[test]
fn a_chmod_finishes_a_switch_that_one_replica_has_published() {
    check(
        &growing(Three),
        "c0 Write a w0; remount; on c3>b4 SetAttr #1 700: kill c3; c3 rebalance; c0 Chmod a; c0 Write a w1",
    );
}
