//! What differs between the programs that use this client.

/// A program that uses this client.
#[derive(Clone, Copy, Debug)]
pub struct Tool {
    /// The name of its connections, as the server lists them.
    pub name: &'static str,
    /// Prints a message for the operator, such as the reason for a wait.
    pub note: fn(&str),
}
