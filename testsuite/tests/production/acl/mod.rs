//! Users, logins and permissions.

mod application;
mod before_login;
mod changes;
mod files;
mod matrix;
mod support;
