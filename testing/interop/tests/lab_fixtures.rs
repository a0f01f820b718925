//! Tests that this build opens the state that earlier releases stored. `cargo xtask interop release
//! --write-fixtures` creates the archives.

use std::path::{Path, PathBuf};

use interop::suites::release::stored::{self, Kind};

fn open_in_every_release(test: &str, kind: &Kind) {
    if !testing_lab::can_run(test) {
        return;
    }
    let fixtures: PathBuf = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures");
    let releases: Vec<PathBuf> = fixtures.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(!releases.is_empty(), "{} is empty", fixtures.display());
    releases.iter().for_each(|release| kind.open(release));
}

#[test]
fn drbd_resyncs_the_stored_bitmap_and_activity_log() {
    open_in_every_release("drbd_resyncs_the_stored_bitmap_and_activity_log", &stored::DRBD);
}

#[test]
fn gfs2_replays_the_stored_journal() {
    open_in_every_release("gfs2_replays_the_stored_journal", &stored::GFS2);
}

#[test]
fn a_stored_pool_serves_and_heals_its_bricks() {
    open_in_every_release("a_stored_pool_serves_and_heals_its_bricks", &stored::POOL);
}

#[test]
fn a_stored_pool_with_unsupported_options_starts() {
    open_in_every_release("a_stored_pool_with_unsupported_options_starts", &stored::POOL_UNSUPPORTED);
}

#[test]
fn a_stored_cluster_resumes_its_views_and_resources() {
    open_in_every_release("a_stored_cluster_resumes_its_views_and_resources", &stored::CLUSTER);
}

#[test]
fn a_stored_cib_with_unsupported_settings_starts() {
    open_in_every_release("a_stored_cib_with_unsupported_settings_starts", &stored::CIB_UNSUPPORTED);
}
