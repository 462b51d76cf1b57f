//! The metrics port, the dashboard and the alert rules.

mod alerts_page;
mod files;
mod health;
mod hostile;
mod https;
mod probe;
mod replaced_files;
mod values;
