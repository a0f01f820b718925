//! Generates short scripts in which a few aimed faults hit the same files. Unlike in the random workload, a brick
//! stays away for whole operations, and a fault mostly interrupts the call that applies a change.

mod operations;

use operations::{Namespace, Operation};

use super::script::volume;
use super::shape::Replication::{Arbiter, Dispersed, Single, Three, TwoAuto};
use super::shape::{Rebalance, Shape};
use super::workload::Action::{Chmod, Link, Mkdir, Rename, RenameDirectory, Rmdir, SetXattr, Unlink, Write};
use crate::rng::Rng;

fn choose_shape(rng: &mut Rng) -> Shape {
    let replication = match rng.chance(70) {
        true => rng.pick(&[Three, Arbiter, Dispersed(2, 1)]),
        false => rng.pick(&[Single, TwoAuto, TwoAuto, Dispersed(3, 2)]),
    };
    let subvolumes = rng.pick(if replication == Single { &[2, 3] } else { &[1, 1, 1, 2] });
    let mut shape = volume(subvolumes, replication);
    shape.rebalance =
        (subvolumes > 1 && rng.chance(55)).then(|| rng.pick(&[Rebalance::AddBrick, Rebalance::RemoveBrick]));
    if rng.chance(20) {
        shape.shard_bytes = Some(rng.pick(&[4, 8]));
    } else if shape.is_dispersed() && rng.chance(60) {
        shape.block_bytes = shape.stripe_bytes();
    }
    let any = [Write, Rename, Unlink, Link, Chmod, SetXattr, Mkdir, Rmdir, RenameDirectory];
    shape.actions = match rng.below(10) {
        _ if shape.shard_bytes.is_some() && rng.chance(60) => vec![Write, Write],
        0..3 => vec![Rename, Rename, Unlink],
        3..5 => vec![RenameDirectory, RenameDirectory, Rmdir],
        5..7 => vec![Link, Write, Unlink, Rename],
        _ => vec![Write, rng.pick(&any), rng.pick(&any)],
    };
    shape.actions.push(rng.pick(&any));
    Shape { mounts_heal: rng.chance(20), is_granular: rng.chance(80), ..shape }
}

struct Generator {
    rng: Rng,
    shape: Shape,
    namespace: Namespace,
    steps: Vec<String>,
    faults_left: u64,
    /// Bricks are away in turn, as in a rolling restart without heals, and few operations are interrupted.
    is_rolling: bool,
    has_outage: bool,
    was_interrupted: bool,
}

/// The volume and the steps of a seed's script.
pub fn generate(seed: u64) -> (Shape, Vec<String>) {
    let mut rng = Rng::new(seed, 7);
    let shape = choose_shape(&mut rng);
    let mut generator = Generator {
        faults_left: rng.within(3, 6),
        is_rolling: shape.replicas() > 2 && rng.chance(30),
        rng,
        shape,
        namespace: Namespace::default(),
        steps: Vec::new(),
        has_outage: false,
        was_interrupted: false,
    };
    generator.prepare();
    for rounds_left in (0..generator.rng.within(2, 7)).rev() {
        generator.add_round(rounds_left < 2);
    }
    (generator.shape, generator.steps)
}

impl Generator {
    fn brick(&mut self) -> u64 {
        self.rng.below(self.shape.bricks() as u64)
    }

    fn spends_fault(&mut self, percent: u64) -> bool {
        let spends = self.faults_left > 0 && self.rng.chance(percent);
        self.faults_left -= u64::from(spends);
        spends
    }

    fn add(&mut self, Operation { client, text, .. }: &Operation, waits: bool) {
        self.steps.push(format!("c{client} {text}{}", if waits { "" } else { " &" }));
    }

    fn change(&mut self, new_percent: u64) -> Operation {
        let action = self.rng.pick(&self.shape.actions);
        self.namespace.change(&mut self.rng, action, new_percent)
    }

    fn prepare(&mut self) {
        if self.rng.chance(45) {
            let mkdir = self.namespace.change(&mut self.rng, Mkdir, 100);
            self.add(&mkdir, true);
        }
        for _ in 0..self.rng.within(1, 3) {
            let operation = self.change(70);
            self.add(&operation, true);
        }
        if self.shape.rebalance.is_some() {
            self.steps.push("sync; remount".into());
        } else if self.rng.chance(60) {
            self.steps.push("sync".into());
        }
    }

    fn operation(&mut self) -> Operation {
        if self.shape.rebalance.is_some() && self.rng.chance(35) {
            let call =
                self.rng.pick(&["MkNod", "Truncate", "Write", "Fsync #", "SetAttr", "RemoveXattr", "Unlink"]);
            Operation { client: 3, text: "rebalance".into(), decisive_call: Some(call), calls: 35 }
        } else if !self.rng.chance(if self.was_interrupted { 45 } else { 12 }) {
            self.change(15)
        } else if self.shape.replicas() > 1 && self.rng.chance(40) {
            Operation { client: 2, text: format!("heal b{}", self.brick()), decisive_call: None, calls: 6 }
        } else {
            self.namespace.access(&mut self.rng)
        }
    }

    fn fault(&mut self, client: u64) -> String {
        match self.rng.below(10) {
            0..4 => format!("kill c{client}"),
            4..7 => format!("kill b{}", self.brick()),
            7..9 => format!("power b{}", self.brick()),
            _ => (0..self.shape.bricks())
                .map(|brick| format!("power b{brick}"))
                .collect::<Vec<String>>()
                .join(", "),
        }
    }

    fn vary_outage(&mut self) {
        let percent: u64 = if self.is_rolling { 85 } else { 50 };
        if self.has_outage && self.rng.chance(percent) {
            self.steps.push("mend".into());
            self.has_outage = false;
        }
        if !self.has_outage && self.spends_fault(if self.shape.replicas() > 1 { percent } else { 10 }) {
            let brick = self.brick();
            let clients = if self.rng.chance(15) { " c0" } else { "" };
            self.steps.push(format!("cut b{brick}{clients}"));
            self.has_outage = true;
        }
    }

    /// Adds an operation, and perhaps faults. Early operations mostly succeed, so that later ones have a target.
    fn add_round(&mut self, is_late: bool) {
        self.vary_outage();
        let operation = self.operation();
        self.was_interrupted = self.spends_fault(match (self.is_rolling, is_late) {
            (true, _) => 15,
            (_, true) => 75,
            _ => 40,
        });
        if self.was_interrupted {
            if self.rng.chance(25) {
                return self.interrupt_twice(&operation);
            }
            let copies = self.shape.replicas() << usize::from(self.shape.shard_bytes.is_some());
            let fault = self.fault(operation.client);
            self.steps.push(match operation.decisive_call.filter(|_| self.rng.chance(70)) {
                Some(call) => format!("on {call}: {fault}"),
                None => format!("within {}: {fault}", operation.calls * copies as u64),
            });
        }
        // A volume has one rebalance at a time.
        let waits = operation.client == 3 || self.rng.chance(88);
        self.add(&operation, waits);
    }

    /// Disturbs an operation with a fault, a reconnect or another change, and injects a fault soon afterwards.
    fn interrupt_twice(&mut self, operation: &Operation) {
        self.add(operation, false);
        self.steps.push(
            match operation.decisive_call.filter(|_| operation.client == 3 || self.rng.chance(50)) {
                Some(call) => format!("until {call} &"),
                None => format!("wait {} &", self.rng.below(8 * operation.calls)),
            },
        );
        let brick = self.brick();
        match self.rng.below(5) {
            0 if std::mem::take(&mut self.has_outage) => self.steps.push("mend &".into()),
            0 | 1 => self.steps.push(format!("kill b{brick} &")),
            2 => self.steps.push(format!("power b{brick} &")),
            _ => {
                let rival = self.change(0);
                self.add(&rival, false);
            }
        }
        let fault = self.fault(operation.client);
        self.steps.push(format!("within {}: {fault}", self.rng.pick(&[3, 9, 20])));
    }
}
