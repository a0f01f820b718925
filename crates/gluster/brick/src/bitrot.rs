//! Bitrot detection: the work of upstream's `features/bitrot-stub`, its signer and its scrubber.
//!
//! *Invariant:* a signature that is valid on the disk describes the contents that were written, also after a power
//! cut. The version rises durably before a signed file changes, and contents are flushed before they are signed.
//!
//! *Invariant:* a damaged copy neither serves nor accepts data, until a healer discards it. A discarded replica serves
//! none until it is healed.

pub mod block_sums;
mod changes;
mod guard;
mod handles;
mod hashing;
mod marks;
mod progress;
mod quarantine;
mod reads;
mod refills;
mod scrubber;
mod signer;
#[cfg(test)]
mod tests;
mod verifier;
mod versioning;

use std::sync::Arc;

pub use guard::DamageGuard;
pub use hashing::Pace;
pub use quarantine::Quarantine;
pub use reads::CheckedReads;
pub use scrubber::Scrubber;
pub use signer::Signer;
pub use verifier::Verifier;
pub use versioning::Versioning;

use crate::leases::Leases;
use crate::policy::CurrentPolicy;
use crate::store::Store;

/// The parts of bitrot detection that the rest of the brick uses.
#[derive(Debug)]
pub struct Bitrot {
    pub versioning: Arc<Versioning>,
    pub quarantine: Arc<Quarantine>,
    pub verifier: Arc<Verifier>,
    pub reads: Arc<CheckedReads>,
    pub guard: Arc<DamageGuard>,
    pub signer: Signer,
    pub scrubber: Scrubber,
}

impl Bitrot {
    pub fn new(store: &Arc<Store>, policy: &Arc<CurrentPolicy>, leases: &Arc<Leases>) -> Self {
        let versioning = Arc::new(Versioning::new(store));
        let quarantine = Arc::new(Quarantine::new(store, policy, leases));
        let verifier = Arc::new(Verifier::new(store, &versioning, &quarantine));
        Self {
            reads: Arc::new(CheckedReads::new(store, policy, &versioning, &verifier)),
            guard: Arc::new(DamageGuard::new(store, &versioning, &quarantine, &verifier)),
            signer: Signer::new(store, &versioning),
            scrubber: Scrubber::new(store, &versioning, &verifier),
            versioning,
            quarantine,
            verifier,
        }
    }
}
