//! How long the kernel may cache a reply: as leases allow if all bricks grant them, otherwise as the mount
//! options say.

use std::ffi::OsStr;

use fuse::abi::{AttrOut, CreateOut, EntryOut};
use fuse::{Answer, Errno, Operation, Request};

use super::{Handler, Outcome};
use crate::kernel_cache::PendingReply;

impl Handler {
    /// Fills in a reply's entry and attribute timeouts, and turns a failed lookup into a negative entry.
    pub(super) fn with_timeouts(
        &self,
        pending: &PendingReply,
        request: &Request<'_>,
        mut outcome: Outcome,
    ) -> Outcome {
        let node = request.node;
        let timeout = |name| self.kernel.timeout(&self.connections, pending, request.node, name);
        match (&mut outcome, request.operation) {
            (Ok(Answer::Attr(out)), _) => {
                *out = AttrOut::new(out.attr, self.attribute_timeout(pending, node))
            }
            (Err(Errno::NOENT), Operation::Lookup(name)) => {
                return Ok(Answer::Entry(EntryOut::absent(
                    timeout(Some(name)).unwrap_or(self.options.negative_timeout),
                )));
            }
            (
                Ok(Answer::Entry(entry) | Answer::Created(CreateOut { entry, .. })),
                Operation::Lookup(name)
                | Operation::Create(_, name)
                | Operation::Mkdir(_, name)
                | Operation::Mknod(_, name)
                | Operation::Symlink { name, .. }
                | Operation::Link { name, .. },
            ) => self.set_timeouts(pending, node, name, entry),
            (Ok(_), Operation::Rename { new_dir, name, new_name, .. }) => {
                self.kernel.renamed(&self.connections, pending, (node, name), (new_dir, new_name));
            }
            _ => {}
        }
        outcome
    }

    pub(super) fn set_timeouts(
        &self,
        pending: &PendingReply,
        directory: u64,
        name: &OsStr,
        entry: &mut EntryOut,
    ) {
        let timeout = |node, name| self.kernel.timeout(&self.connections, pending, node, name);
        let of_name = timeout(directory, Some(name)).unwrap_or(self.options.entry_timeout);
        let of_attributes = self.attribute_timeout(pending, entry.nodeid);
        entry.entry_valid = of_name.as_secs();
        entry.entry_valid_nsec = of_name.subsec_nanos();
        entry.attr_valid = of_attributes.as_secs();
        entry.attr_valid_nsec = of_attributes.subsec_nanos();
    }
}
