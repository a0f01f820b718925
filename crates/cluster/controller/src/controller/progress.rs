//! How far a transition graph has got.

use std::collections::BTreeSet;

use cluster_scheduler::{Action, ActionKind, AgentAction};

pub(super) struct Progress {
    number: u64,
    actions: Vec<Action>,
    /// For each action, the actions that have it as an input.
    outputs: Vec<Vec<usize>>,
    /// For each action, the number of its inputs that have not succeeded.
    missing: Vec<usize>,
    /// The actions whose inputs have all succeeded, and that have not been taken.
    ready: BTreeSet<usize>,
    is_aborted: bool,
}

impl Progress {
    pub fn new(number: u64, actions: Vec<Action>) -> Self {
        let mut outputs = vec![Vec::new(); actions.len()];
        for (index, action) in actions.iter().enumerate() {
            action.inputs.iter().for_each(|input| outputs[*input].push(index));
        }
        let missing: Vec<usize> = actions.iter().map(|action| action.inputs.len()).collect();
        let ready: BTreeSet<usize> = (0..actions.len()).filter(|index| missing[*index] == 0).collect();
        Self { number, actions, outputs, missing, ready, is_aborted: false }
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    /// From now on, only the notifications about what has been done become ready.
    pub fn abort(&mut self) {
        self.is_aborted = true;
        self.ready.retain(|index| survives_abort(&self.actions[*index]));
    }

    /// Returns the actions that a node must carry out and that may begin. Those that need no node succeed at once.
    pub fn ready(&mut self) -> Vec<usize> {
        while let Some(index) =
            self.ready.iter().copied().find(|index| is_instant(&self.actions[*index].kind))
        {
            self.take(index);
            self.succeed(index);
        }
        self.ready.iter().copied().collect()
    }

    pub fn kind(&self, index: usize) -> &ActionKind {
        &self.actions[index].kind
    }

    /// The selected agent actions, and all that follow them.
    pub fn downstream(&self, is_selected: impl Fn(&AgentAction) -> bool) -> Vec<&AgentAction> {
        let agent_action = |index: usize| match self.kind(index) {
            ActionKind::Agent(action) => Some(action),
            _ => None,
        };
        let mut pending: Vec<usize> =
            (0..self.actions.len()).filter(|index| agent_action(*index).is_some_and(&is_selected)).collect();
        let mut reached: BTreeSet<usize> = pending.iter().copied().collect();
        while let Some(index) = pending.pop() {
            pending.extend(self.outputs[index].iter().filter(|output| reached.insert(**output)));
        }
        reached.into_iter().filter_map(agent_action).collect()
    }

    pub fn take(&mut self, index: usize) {
        self.ready.remove(&index);
    }

    pub fn succeed(&mut self, index: usize) {
        for &output in &self.outputs[index] {
            self.missing[output] -= 1;
            if self.missing[output] == 0 && (!self.is_aborted || survives_abort(&self.actions[output])) {
                self.ready.insert(output);
            }
        }
    }
}

fn survives_abort(action: &Action) -> bool {
    action.survives_abort || is_instant(&action.kind)
}

/// Executors start and cancel recurring operations by themselves, and a leaving node sees when it is empty.
fn is_instant(kind: &ActionKind) -> bool {
    match kind {
        ActionKind::Agent(action) => !action.interval.is_zero(),
        ActionKind::Cancel(_) | ActionKind::Pseudo { .. } | ActionKind::Shutdown { .. } => true,
        ActionKind::Fence(_)
        | ActionKind::ClearFailures { .. }
        | ActionKind::DeleteHistory { .. }
        | ActionKind::Unlock { .. } => false,
    }
}
