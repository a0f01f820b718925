//! Online growth: the work behind `gfs2_grow` and `gfs2_jadd`.

mod journals;
pub(crate) mod rgrps;

use crate::glock::manager::GlockManager;
use crate::journal::writer::JournalWriter;
use crate::operations::FileRequest;
use crate::state::MountState;
use crate::unlinked::UnlinkedInodes;

/// Adds resource groups and journals to a mounted file system.
pub struct Growth<'a> {
    state: &'a MountState,
    journal: &'a JournalWriter,
    glocks: &'a GlockManager,
    unlinked: &'a UnlinkedInodes,
    files: FileRequest<'a>,
}

impl<'a> Growth<'a> {
    pub(crate) fn new(
        state: &'a MountState,
        journal: &'a JournalWriter,
        glocks: &'a GlockManager,
        unlinked: &'a UnlinkedInodes,
        files: FileRequest<'a>,
    ) -> Self {
        Self { state, journal, glocks, unlinked, files }
    }
}
