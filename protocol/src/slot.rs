//! Redis Cluster hash slots: CRC-16 (XMODEM) of the key, or of its `{tag}`, modulo 16384.

/// How many slots there are.
pub const SLOT_COUNT: u16 = 16384;

/// `TABLES[n][byte]` is the CRC of `byte` followed by `n` zero bytes.
static TABLES: [[u16; 256]; 8] = {
    let mut tables = [[0; 256]; 8];
    // A u16 counter avoids a truncating cast.
    let mut byte: u16 = 0;
    while byte < 256 {
        let (mut crc, mut bit) = (byte << 8, 0);
        while bit < 64 {
            crc = (crc << 1) ^ ((crc >> 15) * 0x1021);
            tables[bit / 8][byte as usize] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

/// Takes eight bytes per step, because a shard computes a slot for every command.
fn crc16(bytes: &[u8]) -> u16 {
    let (words, rest) = bytes.as_chunks::<8>();
    let crc = words.iter().fold(0, |crc: u16, word| {
        let word = (u64::from_be_bytes(*word) ^ (u64::from(crc) << 48)).to_le_bytes();
        (0..8).fold(0, |crc, index| crc ^ TABLES[index][usize::from(word[index])])
    });
    rest.iter().fold(crc, |crc, byte| {
        (crc << 8) ^ TABLES[0][usize::from((crc >> 8) ^ u16::from(*byte))]
    })
}

/// The slot of a key, 0–16383. If the first `{…}` in the key is not empty, only its contents are hashed.
pub fn slot(key: &[u8]) -> u16 {
    let tag = memchr::memchr(b'{', key).and_then(|open| {
        let after = &key[open + 1..];
        let length = memchr::memchr(b'}', after)?;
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
