//! How fast a brick's disk is: `volume top … read-perf bs … count …`.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::Path;
use std::time::{Duration, Instant};

/// The file that is written, and gone afterwards.
const NAME: &str = ".gf-tmp-stats-perf";

/// The longest that it may take: what was done until then counts.
const TIME_MAX: Duration = Duration::from_secs(5);

/// Bytes of one read or write at most.
const SIZE_MAX: usize = 64 << 20;

/// What was measured.
#[derive(Clone, Copy, Debug)]
pub struct Speed {
    /// How fast.
    pub megabytes_a_second: f64,
    /// How long it took.
    pub microseconds: f64,
}

/// Writes so many blocks of a size to a file in a folder, and reads them again if that is what is to be measured.
///
/// # Errors
/// If the folder does not take them.
pub fn measure(folder: &Path, size: i64, count: i64, is_read: bool) -> io::Result<Speed> {
    let path = folder.join(NAME);
    let mut file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
    // It goes with its last user.
    std::fs::remove_file(&path)?;
    let mut block = vec![0; usize::try_from(size).unwrap_or(0).clamp(1, SIZE_MAX)];
    let (mut speed, written) = timed(count, block.len(), || file.write_all(&block))?;
    if is_read {
        file.sync_all()?;
        file.rewind()?;
        (speed, _) = timed(written, block.len(), || file.read_exact(&mut block))?;
    }
    Ok(speed)
}

fn timed(count: i64, size: usize, mut step: impl FnMut() -> io::Result<()>) -> io::Result<(Speed, i64)> {
    let (begun, mut done) = (Instant::now(), 0);
    while done < count && begun.elapsed() < TIME_MAX {
        step()?;
        done += 1;
    }
    let microseconds = (begun.elapsed().as_secs_f64() * 1e6).max(1.0);
    Ok((Speed { megabytes_a_second: done as f64 * size as f64 / microseconds, microseconds }, done))
}

#[cfg(test)]
mod tests {
    use super::measure;

    #[test]
    fn leaves_nothing_behind() {
        let folder = std::env::temp_dir().join(format!("lockstep-speed-{}", std::process::id()));
        std::fs::create_dir(&folder).expect("a folder");
        for is_read in [false, true] {
            let speed = measure(&folder, 4096, 16, is_read).expect("a speed");
            assert!(speed.megabytes_a_second > 0.0 && speed.microseconds >= 1.0);
        }
        std::fs::remove_dir(&folder).expect("it is empty");
        assert!(measure(&folder, 4096, 1, true).is_err());
    }
}
