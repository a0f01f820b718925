//! What runs where: the resource manager.
//!
//! Every node has a [`Member`], which runs agents for this node and says what is. One node of each view, its representative, decides
//! for all ([`lead`]): it talks to every member, itself among them, over a [`link`](crate::link).

mod agent;
mod fencing;
mod lead;
mod member;
mod message;
mod store;
mod unclean;

pub use fencing::Devices;
pub use lead::Leader;
pub use member::Member;
