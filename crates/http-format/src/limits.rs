//! Fixed size limits.

/// Maximum length in bytes of each hashed field except the body, and of all stored header values together.
pub const FIELD_BYTES_MAX: usize = 8192;

/// Upper bound for the request and response body limits: 1 MiB. The layer buffers both bodies in memory.
pub const BODY_BYTES_MAX: usize = 1024 * 1024;
