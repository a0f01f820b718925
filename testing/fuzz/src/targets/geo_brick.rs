//! Fuzzes the files of a brick that a geo-replication session reads by their paths: its cursor, and GlusterFS's changelogs.

use std::fs;

use gluster_format::journal::{DIRECTORY, HEADER, Record, segment_name};
use gluster_geo::Source;
use tempfile::TempDir;
use uuid::Uuid;

use super::geo_journal::{drain, expand};

const CHANGELOG_HEADER: &[u8] = b"GlusterFS Changelog | version: v1.2 | encoding : 2\n";

/// A session that begins at this time has the closed changelog before it.
const NOW_S: u64 = 1000;

struct Brick(TempDir);

impl Brick {
    /// A brick that GlusterFS has left with one closed changelog.
    fn new(changelog: &[u8]) -> Self {
        let brick = Self(tempfile::tempdir().expect("a temporary directory"));
        brick.write(".glusterfs/changelogs", &format!("CHANGELOG.{}", NOW_S + 15), changelog);
        brick.write(".glusterfs/changelogs", "CHANGELOG", CHANGELOG_HEADER);
        brick
    }

    fn write(&self, directory: &str, name: &str, content: &[u8]) {
        let directory = self.0.path().join(directory);
        fs::create_dir_all(&directory).expect("a directory");
        fs::write(directory.join(name), content).expect("a file");
    }

    fn read_to_the_end(&self) {
        let source = Source {
            brick: self.0.path(),
            session: Uuid::nil(),
            volumes: [Uuid::nil(); 2],
            is_taken_over: false,
            runs_glusterfs: false,
            page_bytes: gluster_geo::page_bytes(usize::MAX),
        };
        drain(None, |cursor| source.read(cursor, NOW_S));
    }
}

/// The first byte tells how often the changelog's records are repeated, so that they cross the end of a page.
pub fn run_changelog(input: &[u8]) {
    Brick::new(&expand(input, CHANGELOG_HEADER.len())).read_to_the_end();
}

/// The input is the stored cursor of a brick whose journal and changelog are sound.
pub fn run_cursor(input: &[u8]) {
    let brick = Brick::new(&[CHANGELOG_HEADER, format!("D{}\0", Uuid::max()).as_bytes()].concat());
    let mut segment = HEADER.to_vec();
    Record::Entry([1; 16], b"name".to_vec()).write(&mut segment);
    Record::Data([2; 16], 3, 4).write(&mut segment);
    for number in [1, 2] {
        brick.write(DIRECTORY, &segment_name(number), &segment);
    }
    brick.write(DIRECTORY, &format!("{}.cursor", Uuid::nil()), input);
    brick.read_to_the_end();
}
