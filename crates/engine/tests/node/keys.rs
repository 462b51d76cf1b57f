//! `KEYS` and `EXISTS`.

use crate::support::check;

#[test]
fn keys_omits_expired_keys() {
    check(
        r#"
        @1000
        KEYS * => []
        SET a 1 => OK
        SET gone 1 PX 10 => OK
        KEYS a => ["a"] ~ nothing
        KEYS g* => ["gone"]
        KEYS "" => []
        EXISTS a gone gone none => 3
        @1010
        KEYS * => ["a"] ~ clock
        EXISTS a gone => 1 ~ nothing
        SELECT 3 => OK
        KEYS * => []
        "#,
    );
}
