//! The options of `.proto` files for Go, Java and C#.

use std::collections::BTreeMap;

use expect_test::expect;
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};
use traitwire_schema::{Catalogue, GrpcOptions, MethodDescriptor, ServiceDescriptor};

use crate::common::{METHOD, SERVICE};

const GRPC: GrpcOptions = GrpcOptions {
    name: "",
    numbers: None,
    method_names: &[],
    file_options: &[],
    denies_unknown: false,
    refuses_typos: false,
};

macro_rules! service {
    ($name:literal in $package:literal $(, $option:ident = $value:literal)*) => {
        &ServiceDescriptor {
            name: $name,
            methods: &[&MethodDescriptor { name: $name, ..METHOD }],
            grpc: Some(GrpcOptions { name: $package, file_options: &[$((stringify!($option), $value)),*], ..GRPC }),
            ..SERVICE
        }
    };
}

/// Files that are only in memory.
struct Files(BTreeMap<String, String>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let text = self.0.get(name).ok_or_else(|| protox::Error::file_not_found(name))?;
        File::from_source(name, text)
    }
}

/// Fails if Protobuf rejects the files.
#[track_caller]
fn compile(files: Vec<(String, String)>) {
    let files: BTreeMap<String, String> = files.into_iter().filter(|(path, _)| path.ends_with(".proto")).collect();
    let names: Vec<String> = files.keys().cloned().collect();
    let mut resolver = ChainFileResolver::new();
    resolver.add(Files(files.clone()));
    resolver.add(GoogleFileResolver::new());
    let mut compiler = protox::Compiler::with_file_resolver(resolver);
    compiler.include_imports(true);
    for name in &names {
        compiler.open_file(name).unwrap_or_else(|error| panic!("{error:?}\n{}", files[name]));
    }
}

/// The lines with the options of all files, or the error.
fn options(services: &[&'static ServiceDescriptor]) -> String {
    let files = match Catalogue::new(services).unwrap().grpc_files() {
        Ok(files) => files,
        Err(error) => return error.to_string(),
    };
    compile(files.clone());
    files.iter().flat_map(|(_, text)| text.split_inclusive('\n')).filter(|line| line.starts_with("option ")).collect()
}

#[test]
fn only_go_has_a_default() {
    let found = options(&[service!("A" in "acme.shop.v1"), service!("B" in "acme.till"), service!("C" in "hello")]);
    expect![[r#"
        option go_package = "acme/shop/v1;shopv1";
        option go_package = "acme/till";
        option go_package = "./hello";
    "#]]
    .assert_eq(&found);
}

#[test]
fn the_services_of_a_file_share_their_options() {
    let found = options(&[
        service!("A" in "shop.v1"),
        service!("B" in "shop.v1", go_package = "example.com/shop", java_package = "com.example.shop"),
        service!("C" in "shop.v1", go_package = "example.com/shop", csharp_namespace = "Example.Shop"),
    ]);
    expect![[r#"
        option csharp_namespace = "Example.Shop";
        option go_package = "example.com/shop";
        option java_multiple_files = true;
        option java_package = "com.example.shop";
    "#]]
    .assert_eq(&found);
}

#[test]
fn different_values_in_one_file_are_an_error() {
    let found =
        options(&[service!("A" in "shop.v1", java_package = "one"), service!("B" in "shop.v1", java_package = "two")]);
    assert!(found.starts_with(r#"`java_package` is "one" for `A` but "two" for `B`"#), "{found}");
}
