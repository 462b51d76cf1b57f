//! Users, logins and permissions.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod application;
mod before_login;
mod changes;
mod files;
mod matrix;
mod support;
