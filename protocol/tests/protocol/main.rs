//! The integration tests of `idem-protocol`, built as one binary.

mod allocation;
mod command_errors;
mod command_replies;
mod command_table;
mod escape;
mod golden;
mod limit_rule;
mod merge;
mod never_panics;
mod refusals;
mod resp_decode;
mod resp_inline;
mod resp_reply;
mod results;
mod roundtrip;
mod slots;
mod support;
mod transition;
