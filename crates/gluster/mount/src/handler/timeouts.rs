//! How long the kernel may cache a reply: as leases allow if all bricks grant them, otherwise as the mount
//! options say.

use std::ffi::OsStr;

use fuse::abi::{AttrOut, CreateOut, EntryOut};
use fuse::{Answer, Errno, Operation, Request};

use super::{Handler, Outcome};
use crate::kernel::Promise;

impl Handler {
    /// Fills in a reply's entry and attribute timeouts, and turns a failed lookup into a negative entry.
    pub(super) fn with_timeouts(
        &self,
        promise: &Promise,
        request: &Request<'_>,
        mut outcome: Outcome,
    ) -> Outcome {
        let (node, timeout) =
            (request.node, |name| self.kernel.timeout(&self.links, promise, request.node, name));
        match (&mut outcome, request.operation) {
            (Ok(Answer::Attr(out)), _) => {
                *out = AttrOut::new(out.attr, self.attribute_timeout(promise, node))
            }
            (Err(Errno::NOENT), Operation::Lookup(name)) => {
                return Ok(Answer::Entry(EntryOut::absent(
                    timeout(Some(name)).unwrap_or(self.options.missing),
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
            ) => self.set_timeouts(promise, node, name, entry),
            (Ok(_), Operation::Rename { new_dir, name, new_name, .. }) => {
                self.kernel.renamed(&self.links, promise, (node, name), (new_dir, new_name));
            }
            _ => {}
        }
        outcome
    }

    pub(super) fn set_timeouts(&self, promise: &Promise, directory: u64, name: &OsStr, entry: &mut EntryOut) {
        let timeout = |node, name| self.kernel.timeout(&self.links, promise, node, name);
        let of_name = timeout(directory, Some(name)).unwrap_or(self.options.names);
        let of_attributes = self.attribute_timeout(promise, entry.nodeid);
        (entry.entry_valid, entry.entry_valid_nsec) = (of_name.as_secs(), of_name.subsec_nanos());
        (entry.attr_valid, entry.attr_valid_nsec) = (of_attributes.as_secs(), of_attributes.subsec_nanos());
    }
}
