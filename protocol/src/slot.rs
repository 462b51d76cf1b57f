//! Redis Cluster hash slots: CRC-16 (XMODEM) of the key, or of its `{tag}`, modulo 16384.

/// How many slots there are.
pub const SLOT_COUNT: u16 = 16384;

const fn table() -> [u16; 256] {
    let mut table = [0u16; 256];
    // A u16 counter avoids a truncating cast.
    let mut byte: u16 = 0;
    while byte < 256 {
        let mut crc = byte << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 != 0 {
                (crc << 1) ^ 0x1021
            } else {
                crc << 1
            };
            bit += 1;
        }
        table[byte as usize] = crc;
        byte += 1;
    }
    table
}

static TABLE: [u16; 256] = table();

fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc: u16, byte| {
        (crc << 8) ^ TABLE[usize::from((crc >> 8) ^ u16::from(*byte))]
    })
}

/// The slot of a key, 0–16383. If the first `{…}` in the key is not empty, only its contents are hashed.
pub fn slot(key: &[u8]) -> u16 {
    let tag = key.iter().position(|byte| *byte == b'{').and_then(|open| {
        let after = &key[open + 1..];
        let length = after.iter().position(|byte| *byte == b'}')?;
        (length > 0).then_some(&after[..length])
    });
    crc16(tag.unwrap_or(key)) % SLOT_COUNT
}

#[cfg(test)]
mod tests {
    use super::slot;

    fn check(key: &[u8], expected: u16) {
        assert_eq!(slot(key), expected, "{}", key.escape_ascii());
    }

    /// The first three values come from the Redis Cluster specification, the rest from another CRC-16/XMODEM
    /// implementation.
    #[test]
    fn slots_match_redis_cluster() {
        check(b"123456789", 12739);
        check(b"foo", 12182);
        check(b"foo{{bar}}zap", 4015);
        check(b"", 0);
        check(b"\x00", 0);
        check(b"bar", 5061);
        check(b"order:1", 14374);
        check(b"\xff\x00\xff", 4499);
        let all: Vec<u8> = (0..=255).collect();
        check(&all, 16155);
    }

    #[test]
    fn only_the_tag_is_hashed() {
        for key in [
            &b"user1000"[..],
            b"{user1000}.following",
            b"{user1000}.followers",
            b"x{user1000}",
            b"{user1000}{y}",
        ] {
            check(key, 3443);
        }
        check(b"foo{bar}{zap}", 5061);
        // The tag runs from the first `{` to the next `}`, and can contain another `{`.
        check(b"{bar", 4015);
        check(b"a}b{c}d", 7365);
        check(b"c", 7365);
    }

    #[test]
    fn an_empty_or_unclosed_tag_is_ignored() {
        check(b"{}foo", 9500);
        check(b"{}{foo}", 2263);
        check(b"foo{}{bar}", 8363);
        check(b"foo{", 7673);
        check(b"foo{bar", 15278);
        check(b"foo}bar{", 11073);
        check(b"}{", 12793);
    }
}
