//! Online growth: the work behind `gfs2_grow` and `gfs2_jadd`.

mod journals;
pub(crate) mod rgrps;
