//! An address is not an identity. idemctl pins one deployment id, and refuses the nodes of any other.

use std::cell::Cell;
use std::rc::Rc;

use idem_client::redis::{ErrorKind, RedisError, RedisResult};
use idem_protocol::ClusterId;

/// The `redis` crate has no other use for this kind on an open connection.
const FOREIGN: ErrorKind = ErrorKind::MasterNameNotFoundBySentinel;

/// Clones share the pin.
#[derive(Clone)]
pub(crate) struct Identity(Option<Rc<Cell<Option<ClusterId>>>>);

impl Identity {
    /// Admits every node, and pins nothing.
    pub(crate) const ANY: Identity = Identity(None);

    pub(crate) fn new(configured: Option<ClusterId>) -> Identity {
        Identity(Some(Rc::new(Cell::new(configured))))
    }

    pub(crate) fn get(&self) -> Option<ClusterId> {
        self.0.as_ref()?.get()
    }

    /// Pins the first id, and fails for any other. A loading node and a new shard have none yet.
    pub(crate) fn admit(&self, id: Option<ClusterId>) -> RedisResult<()> {
        let (Some(pin), Some(id)) = (&self.0, id) else {
            return Ok(());
        };
        match pin.get() {
            Some(pinned) if pinned != id => {
                let text = format!(
                    "it belongs to the deployment {id}, not to {pinned}; check the address, or after a restore, restart this client with the new deployment id"
                );
                Err((FOREIGN, "another deployment", text).into())
            }
            _ => {
                pin.set(Some(id));
                Ok(())
            }
        }
    }
}

/// Whether `error` comes from [`Identity::admit`].
pub(crate) fn is_foreign(error: &RedisError) -> bool {
    error.kind() == FOREIGN
}
