//! Coverage-guided fuzzing of the transcoder, with the checks of its seeded tests.
#![no_main]
#![allow(dead_code)]

#[path = "../../runtime/tests/oracles/oracle.rs"]
mod oracle;
#[path = "../../runtime/tests/oracles/shapes.rs"]
mod shapes;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    oracle::ORACLE.check(input);
});
