//! Limits how much one poll of a frontend takes.

const REQUESTS_MAX: usize = 16;
const BYTES_MAX: u64 = 1 << 20;

/// Counts the requests of one poll. The disk and the peer work on one batch while the next is read, and would
/// be idle if a batch had all of a client's requests.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    requests: usize,
    bytes: u64,
}

impl Batch {
    /// Counts a request with `bytes` of data, and returns whether there is room for another.
    pub(crate) fn add(&mut self, bytes: u64) -> bool {
        self.requests += 1;
        self.bytes += bytes;
        self.requests < REQUESTS_MAX && self.bytes < BYTES_MAX
    }
}
