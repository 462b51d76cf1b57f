//! Users and their permissions, in Redis's ACL language. `commands/access.rs` applies them to connections.
//!
//! # Invariants
//!
//! * A [`User`] is immutable once a client holds it. A change builds a new user, so a rejected rule changes nothing.
//! * The user `default` always exists.
//! * Only SHA-256 digests of passwords are stored, and no error quotes a password.
//!
//! # Deliberately absent
//!
//! Selectors, and rules for first arguments such as `+select|0`. Users are not logged or replicated.

mod command_set;
mod denials;
mod file;
mod passwords;
mod patterns;
mod user;
mod users;

use idem_options::watch::Watch;

pub(crate) use self::command_set::routes;
pub use self::denials::{Denial, DenialLog, Reason};
pub(crate) use self::file::{load, load_changed, parse, save, watch};
pub(crate) use self::passwords::hex;
pub use self::user::{DEFAULT_USER, User};
pub use self::users::Users;
use crate::config::Options;

/// The state of access control. It outlives a restart inside the process.
#[derive(Clone, Debug, Default)]
pub struct Acl {
    /// The current users.
    pub users: Users,
    /// `ACL LOG` and the counters of INFO.
    pub denials: DenialLog,
    /// The contents of `users-file` at the last load or save.
    pub(crate) watch: Option<Watch>,
}

impl Acl {
    /// The users of `users-file` or `requirepass`.
    ///
    /// # Errors
    /// The file is unreadable or invalid, or protected mode rejects its users.
    pub fn at_start(options: &Options) -> Result<Acl, String> {
        let mut acl = Acl::default();
        if let Some(path) = &options.users_file {
            acl.watch = Some(watch(path));
            acl.users = load(path, options).map_err(|error| format!("users-file: {error}"))?;
        } else {
            acl.users.set_default_password(options.requirepass.expose());
        }
        Ok(acl)
    }

    /// Whether the links of `user` must close: it is the `killed` user, was deleted, is off, or has lost `+idemrepl`.
    pub(crate) fn is_revoked(&self, user: &str, killed: Option<&str>) -> bool {
        killed == Some(user) || !self.users.may_link(user)
    }
}
