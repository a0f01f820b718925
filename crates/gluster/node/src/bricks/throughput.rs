//! Measures a brick's disk throughput for `volume top … read-perf bs … count …` and `write-perf`.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::Path;
use std::time::{Duration, Instant};

/// The name of the temporary file for measuring a brick's throughput. It is unlinked as soon as it is open.
const NAME: &str = ".gf-tmp-stats-perf";

/// The time limit for each of the write and read passes of a throughput measurement. The result covers the
/// blocks completed by then.
const TIME_MAX: Duration = Duration::from_secs(5);

/// The largest block size, in bytes, for a throughput measurement.
const SIZE_MAX: usize = 64 << 20;

/// A brick's disk throughput, as measured for `volume top … read-perf` or `write-perf`.
#[derive(Clone, Copy, Debug)]
pub struct Speed {
    pub megabytes_per_second: f64,
    pub microseconds: f64,
}

/// Writes `count` blocks of `size` bytes to a temporary file in `directory`. With `is_read`, times reading
/// them back instead.
///
/// # Errors
/// If the file cannot be created, written or read.
pub fn measure(directory: &Path, size: i64, count: i64, is_read: bool) -> io::Result<Speed> {
    let path = directory.join(NAME);
    let mut file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
    // The space is freed when the file is closed, even after a crash.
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
    let started = Instant::now();
    let mut done = 0;
    while done < count && started.elapsed() < TIME_MAX {
        step()?;
        done += 1;
    }
    let microseconds = (started.elapsed().as_secs_f64() * 1e6).max(1.0);
    Ok((Speed { megabytes_per_second: done as f64 * size as f64 / microseconds, microseconds }, done))
}

#[cfg(test)]
mod tests {
    use super::measure;

    #[test]
    fn leaves_nothing_behind() {
        let directory = std::env::temp_dir().join(format!("lockstep-speed-{}", std::process::id()));
        std::fs::create_dir(&directory).expect("a temporary directory");
        for is_read in [false, true] {
            let speed = measure(&directory, 4096, 16, is_read).expect("a speed");
            assert!(speed.megabytes_per_second > 0.0 && speed.microseconds >= 1.0);
        }
        std::fs::remove_dir(&directory).expect("the directory is empty");
        assert!(measure(&directory, 4096, 1, true).is_err());
    }
}
