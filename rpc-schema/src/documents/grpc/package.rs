//! The services of one package, whose types share one scope of names.

use std::collections::{BTreeMap, BTreeSet};

use super::table::{Label, Table, Type};
use crate::documents::proto::names::{Names, is_version, snake};
use crate::documents::proto::options::FileOptions;
use crate::{SchemaError, ServiceDescriptor};

/// A package. Types of its services have the same name only if they are the same in Protobuf.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Package {
    /// Such as `shop.v1`.
    pub name: String,
    /// In the order of their names.
    pub tables: Vec<Table>,
    /// The options of its file.
    pub options: FileOptions,
}

/// What makes a type the same as another.
type Signature<'a> = (bool, bool, Vec<(u32, &'a str, Label, &'a str)>);

impl Package {
    /// The packages of those services that have the option `grpc`.
    ///
    /// # Errors
    /// Fails if a service has no valid table, or like [`Package::join`].
    pub fn all(services: &[&'static ServiceDescriptor]) -> Result<Vec<Self>, SchemaError> {
        let tables = services.iter().filter_map(|service| Table::new(service).transpose());
        Self::join(tables.collect::<Result<_, _>>()?)
    }

    /// The same for a program that uses the numbers.
    ///
    /// # Errors
    /// Also fails if a file of numbers lacks a field.
    pub fn all_in_use(services: &[&'static ServiceDescriptor]) -> Result<Vec<Self>, SchemaError> {
        let packages = Self::all(services)?;
        for Table { service, unrecorded, .. } in packages.iter().flat_map(|package| &package.tables) {
            let (Some(field), name) = (unrecorded.first(), service.name) else { continue };
            if let Some((file, _)) = service.extensions().grpc().and_then(|options| options.numbers) {
                return Err(SchemaError::Document(format!(
                    "{file} has no number for `{field}` of the service `{name}`: run `schema bless`, and build again"
                )));
            }
        }
        Ok(packages)
    }

    /// The packages of these tables.
    ///
    /// # Errors
    /// Fails if two have the same full name, or different values for an option of their file.
    pub fn join(mut tables: Vec<Table>) -> Result<Vec<Self>, SchemaError> {
        tables.sort_by_key(|table| (table.package.clone(), table.name.clone()));
        if let Some([table, _]) = tables.windows(2).find(|pair| pair[0].path() == pair[1].path()) {
            let (path, package) = (table.path(), &table.package);
            return Err(SchemaError::Document(format!(
                "two services are called `{path}` in gRPC: move one, or rename it with `grpc = \"{package}.Name\"`"
            )));
        }
        let packages = tables.chunk_by(|one, other| one.package == other.package).map(|tables| {
            let name = tables[0].package.clone();
            let services: Vec<_> = tables.iter().map(|table| table.service).collect();
            let mut package = Self { options: FileOptions::new(&name, &services)?, name, tables: tables.to_vec() };
            while let Some((table, at)) = package.conflict() {
                let Table { name, types, .. } = &mut package.tables[table];
                types[at].name.insert_str(0, name);
            }
            package.name_values();
            Ok(package)
        });
        packages.collect()
    }

    /// The path of its file: `shop/v1/shop.proto`.
    pub fn path(&self) -> String {
        let last = self.name.rsplit('.').find(|part| !is_version(part)).unwrap_or(&self.name);
        format!("{}/{last}.proto", self.name.replace('.', "/"))
    }

    /// The types that it declares, each with the list in which its references are places.
    pub fn types(&self) -> Vec<(&Type, &[Type])> {
        let mut seen = BTreeSet::new();
        let all = self.tables.iter().flat_map(|table| table.types.iter().map(|it| (it, &table.types[..])));
        all.filter(|(it, _)| !it.is_imported() && seen.insert(&it.name)).collect()
    }

    /// Whether it needs `google/protobuf/struct.proto`.
    pub fn has_imports(&self) -> bool {
        self.tables.iter().flat_map(|table| &table.types).any(Type::is_imported)
    }

    /// The first type whose name a service or a different type has already.
    fn conflict(&self) -> Option<(usize, usize)> {
        let mut names: BTreeMap<&str, Option<Signature<'_>>> =
            self.tables.iter().map(|table| (table.name.as_str(), None)).collect();
        self.tables.iter().enumerate().find_map(|(place, Table { types, .. })| {
            let at = types.iter().position(|it| {
                let fields = it.fields.iter().map(|it| (it.number, &*it.name, it.label, it.element.name(types)));
                let signature = Some((it.is_enum(), it.is_oneof, fields.collect()));
                *names.entry(&it.name).or_insert_with(|| signature.clone()) != signature
            });
            Some((place, at?))
        })
    }

    /// Names the values of all enums, which share the scope of the package. One with an explicit number and a name in
    /// capitals keeps that name, so that it can match a foreign file.
    fn name_values(&mut self) {
        let mut names = Names::default();
        let mut named: BTreeMap<String, (Option<String>, Vec<String>)> = BTreeMap::new();
        for it in self.tables.iter_mut().flat_map(|table| &mut table.types).filter(|it| it.is_enum()) {
            let prefix = snake(&it.name).to_ascii_uppercase();
            let (unspecified, values) = named.entry(it.name.clone()).or_insert_with(|| {
                let has_zero = it.fields.first().is_some_and(|value| value.number == 0);
                let unspecified = (!has_zero).then(|| names.claim(&format!("{prefix}_UNSPECIFIED"), "_"));
                let values = it.fields.iter().map(|value| {
                    let own = value.name.to_ascii_uppercase();
                    let is_exact = value.explicit.is_some() && own == value.key;
                    names.claim(&if is_exact { own } else { format!("{prefix}_{own}") }, "_")
                });
                (unspecified, values.collect())
            });
            it.unspecified.clone_from(unspecified);
            it.fields.iter_mut().zip(values).for_each(|(field, name)| field.name.clone_from(name));
        }
    }
}
