//! FROZEN: never edit. A program that generates a Python client, and describes a state.

use traitwire_schema::Catalogue;

use super::contract::for_nodes::TILL_SERVICE;

#[test]
fn a_catalogue_has_a_python_client_and_the_state() {
    let catalogue = Catalogue::new(&[&TILL_SERVICE]).unwrap();
    let python: String = catalogue.python();
    for declaration in ["class Client(", "class AsyncClient(", "def sell(", "def total_live("] {
        assert!(python.contains(declaration), "{declaration}");
    }
    let state: String = catalogue.show_state(&TILL_SERVICE).unwrap();
    assert!(state.contains("cents") && state.contains("sales"), "{state}");
}
