//! The address of a node.

use std::fmt;
use std::str::FromStr;

/// A host and a port, written `HOST:PORT`. An IPv6 host is written in brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// 1 to 65535.
    pub port: u16,
}

impl Address {
    /// Validates both parts. A valid host is safe to print in INFO.
    ///
    /// # Errors
    /// The message names the invalid part and its limits.
    pub fn new(host: &str, port: &str) -> Result<Address, &'static str> {
        let is_valid = |c: char| c.is_ascii_alphanumeric() || ".-_:%".contains(c);
        if !(1..=255).contains(&host.len()) || !host.chars().all(is_valid) {
            return Err("the host must be an IP address or a host name of 1 to 255 characters");
        }
        match port.parse() {
            Ok(number @ 1..) if !port.starts_with('+') => Ok(Address {
                host: host.to_owned(),
                port: number,
            }),
            _ => Err("the port must be an integer from 1 to 65535"),
        }
    }
}

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Address, Self::Err> {
        let (host, port) = text
            .rsplit_once(':')
            .ok_or("the address must have the form HOST:PORT")?;
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        Address::new(bare.unwrap_or(host), port)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(out, "[{}]:{}", self.host, self.port)
        } else {
            write!(out, "{}:{}", self.host, self.port)
        }
    }
}
