//! Saves each view that gets a write lease, and only then lets the lease take effect.
//!
//! After a restart, this node may be the only one that can tell an excluded node of its eviction. A disk that fails
//! therefore holds the lease up, but only while an absent node may still be running.

use cluster_engine::Event;

use super::{AbsenceState, Node, POLL_INTERVAL, State};
use crate::saver::Saver;
use crate::shutdown::Shutdown;
use crate::view_store::ViewStore;

impl Node {
    /// Runs until the shutdown flag is set.
    pub fn persist_views(&self, store: ViewStore, shutdown: &Shutdown) {
        let saver = Saver::spawn(store.path().to_owned(), move |view| store.write(&[*view]));
        let mut submitted = self.state().persisted_view;
        while !shutdown.is_set() {
            let is_same =
                |state: &mut State| state.backend.last_write_view().is_none_or(|view| view == submitted);
            let latest = self.wait_while(POLL_INTERVAL, is_same).backend.last_write_view();
            if let Some(view) = latest.filter(|view| *view != submitted) {
                saver.submit(view);
                submitted = view;
            }
            let saved = saver.wait(self.token());
            let mut state = self.state();
            let may_proceed =
                saved.is_ok() || state.backend.view().id == submitted && state.are_absent_nodes_gone();
            state.unsaved_view = saved.err();
            if may_proceed && state.persisted_view != submitted {
                state.persisted_view = submitted;
                state.activate_pending_lease();
                self.handle_locked(&mut state, Event::Persisted(submitted));
                self.changed.notify_all();
            }
        }
    }
}

impl State {
    fn are_absent_nodes_gone(&self) -> bool {
        self.absences
            .states()
            .values()
            .all(|state| matches!(state, AbsenceState::Left | AbsenceState::Fenced))
    }

    /// Activates the pending write lease if its view has been saved. Corosync's views need no saving.
    pub(super) fn activate_pending_lease(&mut self) {
        let own = self.backend.last_write_view().is_some();
        let remembered = self.persisted_view;
        if let Some(lease) = self.pending_lease.take_if(|lease| !own || lease.view == remembered) {
            if self.write_lease.view != lease.view {
                tracing::info!("quorum acquired: this node holds a write lease");
            }
            self.write_lease = lease;
        }
    }
}
