//! See `idem_testsuite::fuzz::peer_port`.
#![no_main]
libfuzzer_sys::fuzz_target!(|data: &[u8]| idem_testsuite::fuzz::peer_port(data));
