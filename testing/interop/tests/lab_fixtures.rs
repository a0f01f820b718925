//! Tests that this build opens the state that earlier releases stored. `cargo xtask interop release
//! --write-fixtures` creates the archives.

use std::path::Path;

use interop::suites::release::stored::{self, Kind};

fn open(test: &str, release: &str, kind: &Kind) {
    if fixtures::can_run(test) {
        kind.open(&Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(release));
    }
}

/// Defines a module with one test for each kind of state in a release's directory of fixtures.
macro_rules! release {
    ($module:ident, $directory:literal, { $($test:ident: $kind:ident,)* }) => {
        mod $module {
            $(#[test]
            fn $test() {
                super::open(stringify!($test), $directory, &super::stored::$kind);
            })*
        }
    };
}

release!(release_0_1, "0432d6f", {
    drbd_resyncs_the_stored_bitmap_and_activity_log: DRBD,
    gfs2_replays_the_stored_journal: GFS2,
    a_stored_pool_serves_and_heals_its_bricks: POOL,
    a_stored_pool_with_unsupported_options_starts: POOL_UNSUPPORTED,
    a_stored_cluster_resumes_its_views_and_resources: CLUSTER,
    a_stored_cib_with_unsupported_settings_starts: CIB_UNSUPPORTED,
});

release!(release_0_2, "88b32ef", {
    drbd_resyncs_the_stored_bitmap_and_activity_log: DRBD,
    gfs2_replays_the_stored_journal: GFS2,
    a_shared_gfs2_is_recovered_after_the_loss_of_both_nodes: SHARED_GFS2,
    a_stored_pool_serves_and_heals_its_bricks: POOL,
    stored_volumes_keep_their_fragments_shards_and_limits: VOLUMES,
    a_stored_cluster_resumes_its_views_and_resources: CLUSTER,
    a_stored_cluster_keeps_its_certificates_and_rules: TLS_AND_RULES,
});

release!(release_0_3, "2e9bbe6", {
    drbd_resyncs_the_stored_bitmap_and_activity_log: DRBD,
    gfs2_replays_the_stored_journal: GFS2,
    a_shared_gfs2_is_recovered_after_the_loss_of_both_nodes: SHARED_GFS2,
    a_stored_undo_file_takes_a_repair_back: GFS2_UNDO,
    a_stored_pool_serves_and_heals_its_bricks: POOL,
    stored_volumes_keep_their_fragments_shards_and_limits: VOLUMES,
    stored_snapshots_are_served_and_restored: SNAPSHOTS,
    stored_signatures_find_and_repair_damage: BITROT,
    a_stored_session_sends_what_it_owes: SESSION,
    stored_claims_keep_their_terms_and_snapshots: CLAIMS,
    a_stored_cluster_resumes_its_views_and_resources: CLUSTER,
    a_stored_cluster_keeps_its_certificates_and_rules: TLS_AND_RULES,
    a_stored_sbd_disk_keeps_its_slots_and_messages: SBD,
});
