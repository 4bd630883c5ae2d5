//! FROZEN: never edit. The generated descriptors and constants, and the index of the build script.

use serde_json::json;
use traitwire::schema::Catalogue;
use traitwire::{Code, Compat, Idempotency, MethodDescriptor, Parameters, Resume, ServiceDescriptor, StreamDescriptor};

use super::index::SERVICES;
use super::services::*;

fn names(service: &ServiceDescriptor) -> String {
    service.methods.iter().map(|method| method.name).collect::<Vec<_>>().join(" ")
}

#[test]
fn services_describe_their_options() {
    let options = |it: &ServiceDescriptor| (it.name, it.prefix, it.compat, it.is_internal, it.is_replicated);
    assert_eq!(options(&PUBLIC_LIBRARY_SERVICE), ("PublicLibrary", "library", Compat::Full, false, false));
    assert_eq!(options(&STAFF_SERVICE), ("Staff", "staff", Compat::None, true, false));
    assert_eq!(options(&BARE_SERVICE), ("Bare", "", Compat::Backward, false, false));
    assert_eq!(options(&STOCK_SERVICE), ("Stock", "stock", Compat::Backward, false, true));

    assert_eq!(PUBLIC_LIBRARY_SERVICE.docs, "Lends books.");
    assert_eq!(PUBLIC_LIBRARY_SERVICE.reserved, ["library.burn", "burn"]);
    assert!(PUBLIC_LIBRARY_SERVICE.file.ends_with("services.rs"));
    assert!(PUBLIC_LIBRARY_SERVICE.line < STAFF_SERVICE.line);
    assert_eq!(
        names(&PUBLIC_LIBRARY_SERVICE),
        "library.search library.add library.lend library.count library.size library.enter library.arrivals \
         library.pages library.type"
    );
    assert_eq!(names(&STOCK_SERVICE), "stock.add stock.take stock.stamp stock.clear stock.copies stock.titles");
}

#[test]
fn methods_describe_their_options() {
    type Library = PublicLibraryStub;
    let options = |it: &'static MethodDescriptor| (it.idempotency, it.timeout_ms, it.retries, it.hedge_ms, it.detach);
    assert_eq!(options(Library::SEARCH), (Idempotency::ReadOnly, Some(60_000), Some(3), Some(20), false));
    assert_eq!(options(Library::ADD_BOOK), (Idempotency::Idempotent, None, None, None, false));
    assert_eq!(options(Library::LEND), (Idempotency::None, Some(90_000), None, None, true));
    assert_eq!(options(Library::COUNT), (Idempotency::ReadOnly, None, None, None, true));
    assert_eq!((StockStub::ADD.is_read_only(), StockStub::COPIES.is_read_only()), (false, true));

    assert_eq!(Library::SEARCH.docs, "Finds books.");
    assert_eq!(Library::ADD_BOOK.aliases, ["library.insert", "insert"]);
    assert_eq!((Library::COUNT.urgent, Library::LEND.urgent), (true, false));
    assert_eq!((Library::SIZE.deprecated, Library::ENTER.deprecated), (Some("use count"), Some("it never opens")));

    assert_eq!(Library::SEARCH.parameters, Parameters::Fields(&["q", "limit", "offset", "language"]));
    assert_eq!(Library::ADD_BOOK.parameters, Parameters::Message);
    assert_eq!(Library::TYPE.parameters, Parameters::Fields(&["in"]));
    assert_eq!(StockStub::REVISION.parameters, Parameters::Fields(&[]));

    let resume = Some(Resume { argument: "after", item: "number" });
    assert_eq!(Library::ARRIVALS.stream, Some(StreamDescriptor { resume, heartbeat_ms: 5_000 }));
    assert_eq!(Library::PAGES.stream, Some(StreamDescriptor { resume: None, heartbeat_ms: 15_000 }));
    assert_eq!(Library::COUNT.stream, None);
}

#[test]
fn methods_describe_their_messages() {
    let lend = PublicLibraryStub::LEND;
    let error = lend.error.unwrap();
    let mut generator = schemars::SchemaGenerator::default();
    assert_eq!(json!((lend.arguments)(&mut generator))["$ref"], "#/$defs/PublicLibraryLendArgs");
    assert_eq!(json!((lend.reply)(&mut generator))["$ref"], "#/$defs/Book");
    assert_eq!(json!((error.schema)(&mut generator))["$ref"], "#/$defs/LendError");
    assert_eq!((error.codes)(), [Code::NotFound, Code::FailedPrecondition]);
    assert_eq!((error.response)(lend, &json!("NoBook")).unwrap()["code"], "not_found");
    assert!(PublicLibraryStub::COUNT.error.is_none());
}

#[test]
fn the_index_lists_the_services_of_this_crate_and_then_those_of_others() {
    let services: &[&'static ServiceDescriptor] = SERVICES;
    let names: Vec<_> = services.iter().map(|service| service.name).collect();
    assert_eq!(names[..5], ["PublicLibrary", "Staff", "Bare", "Stock", "Visits"]);
    assert!(names[5..].contains(&"Raft"), "{names:?}");
    assert!(Catalogue::new(services).unwrap().document_names().contains("PublicLibrarySearchArgs"));
}
