//! What a peer's host may do to a daemon's port, before and after the two have met: it costs its own connection. The daemon
//! holds no memory for what is only claimed or never read, its disk stays as it is, other connections live on, and an honest
//! peer still gets in.

mod daemon;
mod liar;
mod stranger;
