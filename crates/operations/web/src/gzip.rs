//! Compression of reports and pages, which repeat the same keys many times.

use std::io::{self, Read, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

pub fn compress(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("writing to memory does not fail")
}

pub fn expand(compressed: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes: Vec<u8> = Vec::new();
    if GzDecoder::new(compressed).take(bytes_max as u64 + 1).read_to_end(&mut bytes)? > bytes_max {
        return Err(io::Error::other(format!("its report has more than {bytes_max} bytes")));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    #[test]
    fn expansion_is_limited() {
        let compressed = super::compress(&[7; 1000]);
        assert_eq!(super::expand(&compressed, 1000).unwrap(), [7; 1000]);
        assert!(super::expand(&compressed, 999).is_err());
    }
}
