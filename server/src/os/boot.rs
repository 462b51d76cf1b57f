//! The identity of the machine's boot clock.

use idem_protocol::clock::BootId;

use super::platform::read_proc;

/// Names the clock of [`boot_time`](super::clock::boot_time). `None` without `/proc`, as on macOS.
pub(crate) fn boot_id() -> Option<BootId> {
    parse(
        &read_proc("sys/kernel/random/boot_id"),
        &read_proc("self/timens_offsets"),
    )
}

/// A time namespace shifts the boot clock, and shows the same boot id. Its shift is therefore a part of the name.
fn parse(boot_id: &str, namespace_offsets: &str) -> Option<BootId> {
    let id = u128::from_str_radix(&boot_id.trim().replace('-', ""), 16).ok()?;
    // A kernel without time namespaces has no such line. The line has seconds, and then nanoseconds.
    let shift = namespace_offsets
        .lines()
        .find_map(|line| line.strip_prefix("boottime"));
    let shift_seconds: i128 = shift.map_or(Some(0), |shift| shift.split_whitespace().next()?.parse().ok())?;
    Some(BootId(id.wrapping_add_signed(shift_seconds).to_be_bytes()))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn another_boot_or_a_shifted_time_namespace_has_another_id() {
        let boot = "1b4e28ba-2fa1-41d2-883f-0016d3cca427\n";
        let offsets = "monotonic 0 0\nboottime 0 0\n";
        let id = parse(boot, offsets).unwrap();
        assert_ne!(parse(&boot.replace("1b4e", "1b4f"), offsets).unwrap(), id);
        assert_ne!(parse(boot, "monotonic 0 0\nboottime -3600 0\n").unwrap(), id);
        assert_eq!(parse(boot, ""), Some(id));
        assert_eq!(parse("", offsets), None);
    }
}
