//! The check that a connection leads to the expected deployment.
//!
//! Addresses are reused. Another deployment has none of the records, so it would grant every key again.

use std::sync::{Arc, OnceLock};

use idem_protocol::DeploymentId;
use redis::Value;
use redis::aio::ConnectionLike;

use crate::error::{Error, ErrorKind};

/// The deployment that a client belongs to: a configured one, or the first one that it has seen. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Identity(Arc<OnceLock<DeploymentId>>);

impl Identity {
    /// Accepts only this deployment.
    pub fn pinned(id: DeploymentId) -> Identity {
        Identity(Arc::new(OnceLock::from(id)))
    }

    /// `None` until a server has sent its id.
    pub fn get(&self) -> Option<DeploymentId> {
        self.0.get().copied()
    }

    /// Pins the first id, and compares each later one.
    ///
    /// # Errors
    /// [`ErrorKind::OtherDeployment`].
    pub fn accept(&self, id: DeploymentId) -> Result<(), Error> {
        let pinned = *self.0.get_or_init(|| id);
        if id == pinned {
            return Ok(());
        }
        Err(other_deployment(format!(
            "the node belongs to the deployment {id}, not to {pinned}; check the address and the server's data directory, \
             or after a restore, restart this client with the new deployment id"
        )))
    }

    /// Sends `DEPLOYMENT` on a new connection, and [accepts](Identity::accept) the reply. The result holds until the
    /// connection closes. A server without that command passes only while no id is pinned.
    ///
    /// # Errors
    /// The server belongs to another deployment or to none yet, or the connection fails.
    pub async fn check(&self, connection: &mut impl ConnectionLike) -> Result<(), Error> {
        let reply = redis::cmd("DEPLOYMENT").query_async(connection).await;
        let id = match reply.map_err(Error::from_command) {
            Ok(Value::BulkString(id)) => str::from_utf8(&id).ok().and_then(|id| id.parse().ok()),
            Ok(_) => None,
            Err(error) if error.kind() == ErrorKind::Unsupported => None,
            Err(error) => return Err(error),
        };
        match (id, self.get()) {
            (Some(id), _) => self.accept(id),
            (None, None) => Ok(()),
            (None, Some(pinned)) => Err(other_deployment(format!(
                "the server reports no deployment id, and {pinned} is expected; check that the address leads to idemd"
            ))),
        }
    }
}

pub(crate) fn other_deployment(message: String) -> Error {
    Error::new(ErrorKind::OtherDeployment, message, false)
}
