//! FROZEN: never edit. A program that describes only its own services.

use traitwire_raft::services::rsm::RSM_SERVICE;
use traitwire_schema::Catalogue;

use super::contract::CELLAR_SERVICE;

#[test]
fn a_public_catalogue_lacks_the_services_of_the_node() {
    let whole = Catalogue::new(&[&CELLAR_SERVICE, &RSM_SERVICE]).unwrap();
    assert!(whole.openapi()["paths"]["/rsm.status"].is_object());

    let public: Catalogue = whole.public();
    let paths = &public.openapi()["paths"];
    assert!(paths["/cellar.fetch"].is_object(), "{paths}");
    assert!(paths["/rsm.status"].is_null(), "{paths}");
    let arguments: serde_json::Value = public.type_document("CellarDeliverArgs").unwrap();
    assert_eq!(arguments["properties"]["bottles"]["maximum"], u32::MAX);
}
