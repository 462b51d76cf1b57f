//! The rules for Sentinel service names.

/// The limit for the configured names, and for the names that a node remembers.
pub(crate) const NAMES_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 128;

/// Whether a Sentinel event can carry `name`. Spaces separate the fields of an event.
pub(crate) fn is_listable(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Parses the value of `sentinel-names`.
pub(super) fn parse_list(text: &str) -> Result<Vec<String>, String> {
    let names = text.split(',').map(str::trim);
    if names.clone().count() > NAMES_MAX || !names.clone().all(is_listable) {
        return Err(format!(
            "expected 1 to {NAMES_MAX} names of 1 to {NAME_BYTES_MAX} ASCII characters without spaces"
        ));
    }
    Ok(names.map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::parse_list;

    #[test]
    fn a_list_has_1_to_16_names_without_spaces() {
        assert_eq!(parse_list("a, b").unwrap(), ["a", "b"]);
        for invalid in ["", "a,,b", "a b", &["a"; 17].join(",")] {
            assert!(parse_list(invalid).is_err(), "{invalid}");
        }
    }
}
