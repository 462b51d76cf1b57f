//! The metrics port, the dashboard and the alert rules.

mod alerts_page;
mod files;
mod health;
mod hostile;
mod https;
mod missing_targets;
mod probe;
mod replaced_files;
mod values;
