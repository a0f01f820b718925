//! A replica set's section of a statedump (`afr_priv_dump`).

use super::Replicate;
use crate::quorum::Quorum;
use crate::state::TranslatorState;

impl Replicate {
    pub fn state(&self) -> TranslatorState {
        let mut state = TranslatorState::new("cluster/replicate", &self.name);
        let up = self.up();
        state.add("child_count", self.bricks.len());
        for (at, brick) in self.bricks.iter().enumerate() {
            state.add(format!("child_up[{at}]"), u8::from(up.contains(at)));
            state.add(format!("pending_key[{at}]"), &brick.pending_key);
        }
        self.describe_read_policy(&mut state);
        state.add("use-anonymous-inode", u8::from(self.self_heal.uses_anonymous_inodes()));
        match self.quorum {
            Quorum::None | Quorum::Fixed(0) => state.add("quorum-type", "none"),
            Quorum::Auto => state.add("quorum-type", "auto"),
            Quorum::Fixed(count) => {
                state.add("quorum-type", "fixed");
                state.add("quorum-count", count);
            }
        }
        state.add("up", u8::from(self.has_quorum(up)));
        if let Some(arbiter) = &self.thin_arbiter {
            state.add("ta_child_up", u8::from(self.transport.connection(arbiter.number).is_some()));
        }
        state
    }
}
