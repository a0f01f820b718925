//! Keeps files open for mounts that have lost their descriptors, until they have had time to open them again.
//!
//! Descriptors end with their connection, and with the brick's process. Without a reservation, a file that is removed
//! before or during such an outage would be gone when its mount returns.

use std::time::Duration;

use gluster_format::Gfid;
use parking_lot::Mutex;

use crate::disk::Fd;
use crate::fd_table::{FdTable, OpenFile, OpenInodes};

/// The most connections whose files are reserved at the same time. Further ones get no reservation.
const RESERVATIONS_MAX: usize = 256;

/// The most files in all reservations. The brick process has about a million descriptors in total.
const FILES_MAX: usize = 128 << 10;

#[derive(Debug)]
struct Reservation {
    files: FdTable,
    count: usize,
    time_left: Duration,
}

#[derive(Debug, Default)]
pub struct Reservations(Mutex<Vec<Reservation>>);

impl Reservations {
    /// Reserves as many of `files` as the limits allow.
    pub fn add(&self, files: impl IntoIterator<Item = (Gfid, Fd)>, time: Duration, opened: &OpenInodes) {
        let mut all = self.0.lock();
        if all.len() >= RESERVATIONS_MAX {
            return;
        }
        let room = FILES_MAX - all.iter().map(|it| it.count).sum::<usize>();
        let mut reservation = Reservation { files: FdTable::default(), count: 0, time_left: time };
        for (gfid, fd) in files.into_iter().take(room) {
            if reservation.files.add(OpenFile::reserved(gfid, fd), opened).is_err() {
                break;
            }
            reservation.count += 1;
        }
        if reservation.count > 0 {
            all.push(reservation);
        }
    }

    /// Ends the reservations whose time is up after `elapsed`.
    pub fn age(&self, elapsed: Duration, opened: &OpenInodes) {
        let has_ended = |reservation: &mut Reservation| {
            reservation.time_left = reservation.time_left.saturating_sub(elapsed);
            reservation.time_left.is_zero()
        };
        let ended: Vec<Reservation> = self.0.lock().extract_if(.., has_ended).collect();
        for reservation in ended {
            reservation.files.clear(opened);
        }
    }
}

#[cfg(test)]
mod tests {
    use gluster_format::ROOT;
    use gluster_format::fop::{Open, Request, Unlink};
    use gluster_format::write_delegation::GRACE_MIN;
    use rustix::io::Errno;

    use super::*;
    use crate::test_brick::TestBrick;
    use crate::{Policy, TICK};

    fn unlink(brick: &TestBrick, name: &str) {
        let request = Unlink { parent: ROOT, name: name.as_bytes().into(), ..Unlink::default() };
        assert_eq!(brick.call(&Request::Unlink(request)), Ok(0));
    }

    fn open(brick: &TestBrick, gfid: Gfid) -> Result<i32, Errno> {
        brick.call(&Request::Open(Open { gfid, ..Open::default() }))
    }

    fn kept_after_grace(brick: &TestBrick) -> usize {
        for _ in 0..GRACE_MIN.div_duration_f64(TICK) as u32 {
            brick.tick();
        }
        std::fs::read_dir(brick.path_of(".glusterfs/unlink")).unwrap().count()
    }

    #[test]
    fn removed_files_outlast_a_restart_if_they_are_opened_again() {
        let Some(brick) = TestBrick::new("removed_files_outlast_a_restart", Policy::default()) else {
            return;
        };
        let [wanted, abandoned] = ["wanted", "abandoned"].map(|name| {
            let file = brick.create(name);
            unlink(&brick, name);
            file.gfid
        });
        let brick = brick.reopen(Policy::default());
        assert_eq!(open(&brick, wanted), Ok(0));
        assert_eq!(kept_after_grace(&brick), 1);
        assert_eq!(open(&brick, abandoned), Err(Errno::STALE));
    }

    #[test]
    fn a_file_that_is_removed_while_its_mount_is_away_waits_for_it() {
        let Some(brick) = TestBrick::new("a_file_that_is_removed_while", Policy::default()) else { return };
        let [wanted, abandoned] = ["wanted", "abandoned"].map(|name| brick.create(name).gfid);
        brick.identify(&brick.client, 7);
        brick.reserve_open_files(&brick.client, GRACE_MIN);
        brick.release_client(&brick.client);
        assert_eq!(brick.store().open_inodes().count(&wanted), 0);
        unlink(&brick, "wanted");
        unlink(&brick, "abandoned");
        assert_eq!(open(&brick, wanted), Ok(0));
        assert_eq!(kept_after_grace(&brick), 1);
        assert_eq!(open(&brick, abandoned), Err(Errno::STALE));
    }
}
