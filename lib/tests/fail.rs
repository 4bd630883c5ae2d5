//! Invalid services, and the compile errors that they cause. `TRYBUILD=overwrite` updates the expected errors.

#[test]
fn mistakes_are_reported_where_they_are() {
    trybuild::TestCases::new().compile_fail("tests/fail/*.rs");
}
