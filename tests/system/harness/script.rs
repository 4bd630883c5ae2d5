//! The commands of a document run on ports of their own.

use crate::common::script::with_ports;

#[test]
fn a_port_that_contains_one_of_the_document_is_not_replaced_again() {
    for (first, expected) in [(20_000, ":20000,:20001,:20002"), (27_099, ":27099,:27100,:27101")] {
        assert_eq!(with_ports(":7101,:7102,:7103", first), expected);
    }
}
