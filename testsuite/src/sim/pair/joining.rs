//! Replicas that join under `auto`: crashes at each step, and a second replica that takes the place of the first or is retired.

use idem_cluster::role::LinkState;
use idem_protocol::control::Role;

use super::{JOIN_STEPS, Pair};
use crate::sim::mix::MACHINES;

impl Pair<'_, '_> {
    /// Notices each further step of a new replica, and often lets it or its primary crash at once.
    pub(super) fn watch_joining(&mut self) -> Result<(), String> {
        let replica = self.joining.second.unwrap_or(self.replica);
        let steps = self.steps_of(replica);
        if !self.is_auto() || steps <= self.joining.steps[replica] {
            return Ok(());
        }
        self.joining.steps[replica] = steps;
        if steps == JOIN_STEPS {
            self.joining.has_counted = true;
            self.check_counted(replica)?;
        }
        let env = &mut self.env;
        if env.now < super::FAULTS_END_AT && env.rng.chance(30) {
            let side = env.rng.index(2);
            let (victim, until) = (
                [self.primary, replica][side],
                env.now + env.rng.pick(&[0, 100, 1000]),
            );
            env.note(format_args!(
                "FAULT on machine {victim} after step {steps} of a joining"
            ));
            self.coverage.crashes_in_joining[steps - 1][side] += 1;
            match env.rng.chance(50) {
                true => self.machines[victim].kill(env, until),
                false => self.machines[victim].lose_power(env, until),
            }
        }
        Ok(())
    }

    fn steps_of(&self, machine: usize) -> usize {
        let Some(role) = self.process(machine).map(|process| &process.role) else {
            return 0;
        };
        let id = self.machines[machine].id;
        let is_caught_up = self.process(self.primary).is_some_and(|primary| {
            let mut replicas = primary.role.replicas();
            replicas.any(|replica| replica.node == id && replica.is_caught_up())
        });
        match role.upstream().map(|upstream| upstream.state()) {
            _ if role.is_counted() => 4,
            Some(LinkState::Up) if is_caught_up => 3,
            Some(LinkState::Up) => 2,
            Some(LinkState::Copying) => 1,
            _ => 0,
        }
    }

    fn check_counted(&self, replica: usize) -> Result<(), String> {
        // Beside another replica, the message can be outdated when it arrives.
        if self.joining.second.is_none() && !self.synced[replica].starts_with(&self.revealed) {
            return Err("a replica counts, although it lacks a revealed record".to_owned());
        }
        match self.process(self.primary) {
            Some(primary) if primary.role.stored_replicas() == 0 => {
                Err("a replica counts, although its primary has not stored the number".to_owned())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn add_second_replica(&mut self) {
        // An old copy of the primary would know nothing of the second replica, and both replicas would be ahead of it.
        self.old_copy = None;
        let is_whole = self.process(self.replica).is_some_and(|replica| {
            let state = replica.role.upstream().map(|upstream| upstream.state());
            replica.role.is_counted() && state == Some(LinkState::Up)
        });
        // Status gives a primary no new replica while it refuses: it may have lost records that only the absent one has.
        let is_serving = self
            .process(self.primary)
            .is_some_and(|primary| primary.role.missing_replicas() == 0);
        if is_whole && is_serving && self.env.now < super::FAULTS_END_AT / 2 {
            let spare = MACHINES - self.primary - self.replica;
            self.give_empty_disk(spare, Role::Replica);
            self.machines[spare].down_until = 0;
            self.joining.second = Some(spare);
        }
    }

    /// Waits until both replicas count, stops either one for good, and then lowers the number.
    pub(super) fn retire_a_replica(&mut self) -> Result<(), String> {
        let second = self.joining.second.expect("a second replica has joined");
        let Some(primary) = self.process(self.primary) else {
            return Ok(());
        };
        if self.joining.has_stopped_one {
            // A link can outlast its replica, and would raise the number again if it caught up once more.
            if primary.role.missing_replicas() > 0 {
                let primary = self.machines[self.primary]
                    .process
                    .as_mut()
                    .expect("the primary runs");
                let lowered = primary.set_sync_replicas(&mut self.env, 1);
                lowered.map_err(|error| error.to_string())?;
                (self.joining.second, self.joining.has_stopped_one) = (None, false);
                self.coverage.retirements += 1;
            }
            return Ok(());
        }
        let counts = |index| {
            self.process(index)
                .is_some_and(|replica| replica.role.is_counted())
        };
        let is_serving = primary.role.required_replicas() == 2 && primary.role.missing_replicas() == 0;
        if is_serving && counts(self.replica) && counts(second) {
            let mut replicas = [self.replica, second];
            replicas.rotate_left(self.env.rng.index(2));
            let [kept, retired] = replicas;
            self.env.note(format_args!("machine {retired} is retired"));
            self.machines[retired].kill(&mut self.env, u64::MAX);
            self.synced[retired].clear();
            (self.replica, self.joining.has_stopped_one) = (kept, true);
            self.joining.second = Some(kept);
        }
        Ok(())
    }
}
