//! Scripts for dispersed volumes.

use super::{check, volume};
use crate::gluster::shape::{Replication, Shape};

/// One disperse set, with a stripe for each block.
fn dispersed(data: usize, redundancy: usize) -> Shape {
    let shape = volume(1, Replication::Dispersed(data, redundancy));
    Shape { block_bytes: shape.stripe_bytes(), ..shape }
}

#[test]
fn one_crawl_heals_a_file_that_is_being_written() {
    check(
        &dispersed(2, 1),
        "c0 Write a w0 w1 w2; cut b0; c0 Write a w0; mend
         c0 Write a w0 w1 w2 w0 w1 w2 w0 w1 w2 w0 w1 w2 w0 w1 w2 w0 w1 w2 w0 w1 w2 w0 w1 w2 &; c2 heal b1 !",
    );
}
