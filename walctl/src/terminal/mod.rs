//! What the operator types and sees: values of arguments, output, progress, errors and exit codes.

pub(crate) mod exit;
pub(crate) mod output;
pub(crate) mod parse;
pub(crate) mod progress;
