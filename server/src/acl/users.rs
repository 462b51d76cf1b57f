//! All users of a server.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::passwords::Digest;
use super::user::{DEFAULT_USER, User};
use crate::config::Options;

const USERS_MAX: usize = 4096;

/// The users by name. The default value has only `default`, which may do everything without a password.
#[derive(Clone, Debug)]
pub struct Users(BTreeMap<String, Rc<User>>);

impl Default for Users {
    fn default() -> Users {
        Users::only(User::with_everything(DEFAULT_USER, true))
    }
}

impl Users {
    /// The users of an empty file: `default` is off, and has no permission.
    pub(super) fn closed() -> Users {
        Users::only(User::with_everything(DEFAULT_USER, false))
    }

    fn only(user: User) -> Users {
        Users([(user.name().to_owned(), Rc::new(user))].into())
    }

    /// Looks up a user.
    pub fn get(&self, name: &[u8]) -> Option<&Rc<User>> {
        self.0.get(std::str::from_utf8(name).ok()?)
    }

    /// The user of a new connection, or `None` if connections must log in.
    pub fn automatic(&self) -> Option<Rc<User>> {
        self.0.get(DEFAULT_USER).filter(|user| user.is_open()).cloned()
    }

    /// The users in name order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rc<User>> {
        self.0.values()
    }

    /// The user with these credentials, if it is enabled.
    pub(crate) fn authenticate(&self, name: &[u8], password: &[u8]) -> Option<Rc<User>> {
        // Hashing only for known names would reveal them by its time.
        let digest = Digest::of(password);
        self.get(name).filter(|user| user.accepts(digest)).cloned()
    }

    /// Whether the user exists, is on, and has `+idemrepl`.
    pub(crate) fn may_link(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|user| user.may_link())
    }

    /// The names of the users that were added, changed or removed.
    pub(crate) fn changed_since<'u>(&'u self, old: &'u Users) -> Vec<&'u str> {
        let line = |users: &Users, name: &str| users.0.get(name).map(|user| user.line());
        let names = BTreeSet::from_iter(self.0.keys().chain(old.0.keys()).map(String::as_str));
        Vec::from_iter(
            names
                .into_iter()
                .filter(|name| line(self, name) != line(old, name)),
        )
    }

    /// Adds or replaces a user.
    pub(crate) fn insert(&mut self, user: User, options: &Options) -> Result<(), &'static str> {
        check_exposure(&user, options)?;
        if self.0.len() == USERS_MAX && !self.0.contains_key(user.name()) {
            return Err("A server can have at most 4096 users");
        }
        self.0.insert(user.name().to_owned(), Rc::new(user));
        Ok(())
    }

    /// Returns whether the user existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        assert_ne!(name, DEFAULT_USER.as_bytes(), "the default user always exists");
        let Ok(name) = std::str::from_utf8(name) else {
            return false;
        };
        self.0.remove(name).is_some()
    }

    /// Applies `requirepass`. The empty password means `nopass`.
    pub(crate) fn set_default_password(&mut self, password: &str) {
        let user = Rc::make_mut(
            self.0
                .get_mut(DEFAULT_USER)
                .expect("the default user always exists"),
        );
        user.apply(b"nopass").expect("the rule is valid");
        if !password.is_empty() {
            user.apply(format!(">{password}").as_bytes())
                .expect("the user has no other password");
        }
    }
}

/// Rejects a user that would open the server to other machines.
fn check_exposure(user: &User, options: &Options) -> Result<(), &'static str> {
    if user.is_unprotected_default() && options.needs_password() {
        return Err(
            "The user 'default' would need no password, and other machines can reach this server (bind). Switch it off \
             with 'user default off', give it a password, or start with --protected-mode no",
        );
    }
    // Neither a client certificate nor `protected-mode no` excuses this, because no deployment needs a published password.
    if !options.bind.is_loopback() && user.has_placeholder_password() {
        return Err(
            "The user has a placeholder password from the guides, and other machines can reach this server (bind). Replace \
             each CHANGE-… with the output of `openssl rand -hex 32`",
        );
    }
    Ok(())
}
