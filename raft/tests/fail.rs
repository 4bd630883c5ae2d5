//! The compile errors of undeclared effects and of unfit keys. `TRYBUILD=overwrite` updates the expected errors.

#[test]
fn errors_name_their_remedy() {
    trybuild::TestCases::new().compile_fail("tests/fail/*.rs");
}
