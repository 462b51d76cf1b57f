//! Parses the line that the server prints on stdout when it is ready.

use std::net::SocketAddr;
use std::time::Duration;

/// `ready addr=… role=… epoch=… lsn=… records=… seconds=… dir=…`
#[derive(Clone, Debug, PartialEq)]
pub struct Ready {
    /// The line as the server printed it.
    pub line: String,
    /// The listening address.
    pub address: SocketAddr,
    /// The TLS address, if the server has one.
    pub tls: Option<SocketAddr>,
    /// `primary` or `replica`.
    pub role: String,
    /// Number of the epoch that this start began.
    pub epoch: u64,
    /// End of the log, the EpochStart record included.
    pub lsn: u64,
    /// Records recovered.
    pub records: u64,
    /// How long the start took.
    pub took: Duration,
    /// The address of the metrics port.
    pub metrics: Option<SocketAddr>,
}

/// The value of `name=` in the ready line of idemd or of the gateway.
pub fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.strip_prefix("ready ")?
        .split(' ')
        .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

impl Ready {
    /// Parses the line. The error names the missing or invalid field.
    pub fn parse(line: &str) -> Result<Ready, String> {
        if !line.starts_with("ready ") {
            return Err(format!("`{line}` is not a ready line"));
        }
        let field = |name: &str| field(line, name).ok_or_else(|| format!("`{line}` has no {name}="));
        let number = |name: &str| {
            field(name)?
                .parse::<u64>()
                .map_err(|_| format!("`{line}`: {name} is not a number"))
        };
        let seconds: f64 = field("seconds")?
            .parse()
            .map_err(|_| format!("`{line}`: seconds is not a number"))?;
        field("dir")?;
        Ok(Ready {
            line: line.to_owned(),
            address: field("addr")?
                .parse()
                .map_err(|_| format!("`{line}`: addr is not an address"))?,
            metrics: field("metrics").ok().and_then(|address| address.parse().ok()),
            tls: field("tls").ok().and_then(|address| address.parse().ok()),
            role: field("role")?.to_owned(),
            epoch: number("epoch")?,
            lsn: number("lsn")?,
            records: number("records")?,
            took: Duration::try_from_secs_f64(seconds)
                .map_err(|_| format!("`{line}`: seconds is not a duration"))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Ready;

    #[test]
    fn the_documented_line_is_parsed() {
        let line = "ready addr=127.0.0.1:6379 role=primary epoch=1 lsn=64 records=0 seconds=0.01 dir=/a b/c";
        let ready = Ready::parse(line).unwrap();
        assert_eq!(ready.address.port(), 6379);
        assert_eq!(
            (ready.role.as_str(), ready.epoch, ready.lsn, ready.records),
            ("primary", 1, 64, 0)
        );
        assert_eq!(ready.took.as_millis(), 10);
    }

    #[test]
    fn malformed_lines_are_rejected() {
        for (line, expected) in [
            ("Ready", "is not a ready line"),
            ("ready addr=127.0.0.1:1 role=primary", "has no"),
            (
                "ready addr=nowhere role=primary epoch=1 lsn=64 records=0 seconds=0.01 dir=.",
                "is not an address",
            ),
            (
                "ready addr=127.0.0.1:1 role=primary epoch=x lsn=64 records=0 seconds=0.01 dir=.",
                "is not a number",
            ),
            (
                "ready addr=127.0.0.1:1 role=primary epoch=1 lsn=64 records=0 seconds=-1 dir=.",
                "is not a duration",
            ),
        ] {
            let error = Ready::parse(line).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
