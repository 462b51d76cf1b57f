//! An address is not an identity. A tool pins one deployment id, and refuses the nodes of any other.

use idem_client::DeploymentId;
use idem_client::redis::{ErrorKind, RedisError, RedisResult};

/// The `redis` crate has no other use for this kind on an open connection.
const FOREIGN: ErrorKind = ErrorKind::MasterNameNotFoundBySentinel;

/// Clones share the pin.
#[derive(Clone)]
pub struct Identity(Option<idem_client::Identity>);

impl Identity {
    /// Admits every node, and pins nothing.
    pub(crate) const ANY: Identity = Identity(None);

    pub(crate) fn new(configured: Option<DeploymentId>) -> Identity {
        Identity(Some(
            configured.map(idem_client::Identity::pinned).unwrap_or_default(),
        ))
    }

    /// The pinned id.
    pub fn get(&self) -> Option<DeploymentId> {
        self.0.as_ref()?.get()
    }

    /// Pins the first id, and fails for any other. A loading node and a new shard have none yet.
    pub fn admit(&self, id: Option<DeploymentId>) -> RedisResult<()> {
        let accepted = self.0.as_ref().zip(id).map_or(Ok(()), |(pin, id)| pin.accept(id));
        accepted.map_err(|error| (FOREIGN, "another deployment", error.to_string()).into())
    }
}

/// Whether `error` comes from [`Identity::admit`].
pub fn is_foreign(error: &RedisError) -> bool {
    error.kind() == FOREIGN
}
