//! Users, logins and permissions.

mod application;
mod audit;
mod before_login;
mod changes;
mod files;
mod matrix;
mod neighbours;
mod support;
