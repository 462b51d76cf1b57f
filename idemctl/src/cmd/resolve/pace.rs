//! Spaces the questions of `--ask`. A provider that gets too many also rejects the requests of the workers.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Interval, MissedTickBehavior, interval};

pub(super) struct Pace(Mutex<Interval>);

impl Pace {
    pub(super) fn new(questions_per_second: u32) -> Pace {
        let mut turns = interval(Duration::from_secs(1) / questions_per_second);
        // A slow answer or a failover must not be followed by a burst.
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Pace(Mutex::new(turns))
    }

    /// Returns when the next question may begin.
    pub(super) async fn wait(&self) {
        self.0.lock().await.tick().await;
    }
}
