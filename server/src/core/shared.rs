//! The handle that the tasks of one run share.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;

use super::Core;
use crate::clients::Permits;
use crate::config::SharedOptions;
use crate::os::tasks::Tasks;
use crate::stats::Traffic;
use crate::stats::stopwatch::tick_length;

/// The core, and the few things that a task uses without borrowing it.
pub(crate) struct Shared {
    /// Never borrowed across an await.
    pub(crate) core: RefCell<Core>,
    pub(crate) options: SharedOptions,
    pub(crate) permits: Rc<Permits>,
    pub(crate) traffic: Rc<Traffic>,
    /// The resolution of the kernel's coarse clock.
    pub(crate) tick_length: Duration,
    /// Every task that holds this handle.
    pub(crate) tasks: Tasks,
    pub(super) work: Notify,
    published: Notify,
    stop: Notify,
    is_stopping: Cell<bool>,
}

impl Shared {
    /// Wraps `core`, and starts the task that wakes subscribers.
    pub(crate) fn start(core: Core) -> Rc<Shared> {
        let shared = Rc::new(Shared {
            options: core.state.config.shared(),
            permits: Rc::clone(&core.state.permits),
            traffic: core.state.stats.traffic(),
            core: RefCell::new(core),
            tick_length: tick_length(),
            tasks: Tasks::default(),
            work: Notify::new(),
            published: Notify::new(),
            stop: Notify::new(),
            is_stopping: Cell::new(false),
        });
        shared.tasks.spawn(Rc::clone(&shared).wake_subscribers());
        shared
    }

    /// Makes the core loop check for due work, such as an open group.
    pub(crate) fn wake_core(&self) {
        self.work.notify_one();
    }

    /// Schedules the wake-up of the subscribers that have new messages.
    pub(crate) fn note_published(&self) {
        self.published.notify_one();
    }

    /// Wakes subscribers in batches. Other clients run between two batches.
    async fn wake_subscribers(self: Rc<Shared>) {
        loop {
            self.published.notified().await;
            while self.core.borrow_mut().state.clients.wake_subscribers() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Begins to end the run. The listener stops. Connections answer the commands that have arrived, then close.
    pub(crate) fn begin_stop(&self) {
        self.is_stopping.set(true);
        self.stop.notify_one();
        self.core.borrow_mut().begin_stop();
    }

    /// Whether the run has begun to end.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.get()
    }

    /// Waits for [`Shared::begin_stop`]. Only the listener may call this.
    pub(crate) async fn stopped(&self) {
        self.stop.notified().await;
    }
}
