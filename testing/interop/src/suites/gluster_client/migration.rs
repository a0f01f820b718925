//! Our client writes to files while upstream's rebalance migrates them.

use std::time::Duration;

use anyhow::ensure;
use fixtures::container_pool::Implementation;
use fixtures::container_pool::Pool;

use super::pair;

/// A Python program that keeps writing until the file named by its argument is removed.
const WRITER: &str = include_str!("writer.py");

/// How often the test repeats `remove-brick` at most. Upstream skips a file that is being written, so one run
/// may not be enough.
const ROUNDS: u32 = 10;

/// Drains a replica pair while a program writes to its files, and checks that no write is lost.
pub(super) fn written_while_moved() -> anyhow::Result<()> {
    let pool = Pool::joined(&[Implementation::GlusterFs; 2])?;
    pool.run(0, &format!("gluster --mode=script volume create v replica 2 {} {} force", pair(0), pair(1)))?;
    pool.run(0, "gluster volume start v")?;
    pool.mount("v", Implementation::Lockstep)?;
    let control = tempfile::NamedTempFile::new()?;
    let script = tempfile::NamedTempFile::new()?;
    std::fs::write(script.path(), WRITER)?;
    let write = format!("python3 {} {}", script.path().display(), control.path().display());
    let expected = std::thread::scope(|scope| {
        let writer = scope.spawn(|| pool.run_at_client(&write));
        std::thread::sleep(Duration::from_secs(2));
        let moved = move_away(&pool);
        control.close()?;
        moved.and(writer.join().expect("no panic"))
    })?;
    // The writer has stopped, so every file must migrate now.
    ensure!(move_away(&pool)? == 0, "files are still on the bricks that are to be taken away");
    pool.run_at_client("umount /mnt/v")?;
    pool.mount("v", Implementation::GlusterFs)?;
    let there = "cd /mnt/v/files; for n in $(ls | sort -n); do
        echo $(md5sum < $n | cut -d' ' -f1) $(stat -c %a $n) /mnt/v/files/$n
    done";
    let there = pool.run_at_client(there)?;
    ensure!(there == expected, "there is\n{there}\nand has to be\n{expected}");
    Ok(())
}

/// Runs `remove-brick` on the test volume's first replica pair, so that its files migrate to the second pair.
/// Returns how many files remain on the first.
fn move_away(pool: &Pool) -> anyhow::Result<u32> {
    let remove = format!("gluster --mode=script volume remove-brick v {}", pair(0));
    let is_done = format!("{remove} status | grep -q completed && ! {remove} status | grep 'in progress'");
    let count = "find /srv/b0/files -type f -size +0 ! -perm 1000 | wc -l";
    let mut left = pool.run(0, count)?.trim().parse()?;
    for _ in 0..ROUNDS {
        if left == 0 {
            break;
        }
        pool.run(0, &format!("{remove} start"))?;
        pool.wait_for(0, &is_done)?;
        pool.run(0, &format!("{remove} stop"))?;
        left = pool.run(0, count)?.trim().parse()?;
    }
    Ok(left)
}
