//! The handle that the tasks of one run share.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use tokio::sync::Notify;

use super::Core;
use crate::clients::Permits;
use crate::os::tasks::Tasks;

/// The core, and the few things that a task uses without borrowing it.
pub(crate) struct Shared {
    /// Never borrowed across an await.
    pub(crate) core: RefCell<Core>,
    pub(crate) permits: Rc<Permits>,
    /// Every task that holds this handle.
    pub(crate) tasks: Tasks,
    pub(super) work: Notify,
    stop: Notify,
    is_stopping: Cell<bool>,
}

impl Shared {
    pub(crate) fn new(core: Core) -> Rc<Shared> {
        Rc::new(Shared {
            permits: Rc::clone(&core.state.permits),
            core: RefCell::new(core),
            tasks: Tasks::default(),
            work: Notify::new(),
            stop: Notify::new(),
            is_stopping: Cell::new(false),
        })
    }

    /// Makes the core loop check for due work, such as an open group.
    pub(crate) fn wake_core(&self) {
        self.work.notify_one();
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
