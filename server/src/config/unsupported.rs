//! Options of features that do not exist yet.
//!
//! The server rejects them at startup and in CONFIG SET. Ignoring one would let the operator rely on a missing feature.

/// Each unsupported option, with the feature that it needs.
pub const UNSUPPORTED: &[(&str, &str)] = &[("primaryuser", "users"), ("primaryauth", "users")];

/// The feature that the option `name` needs, if the option is unsupported.
pub fn missing_feature(name: &str) -> Option<&'static str> {
    UNSUPPORTED
        .iter()
        .find(|(option, _)| *option == name)
        .map(|(_, feature)| *feature)
}
