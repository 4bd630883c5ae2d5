//! The services of one package, whose types share one scope of names.

use std::collections::{BTreeMap, BTreeSet};

use super::names::{Names, is_version, snake};
use super::options::FileOptions;
use super::table::{Label, Table, Type};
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
#[derive(Clone, PartialEq)]
struct Signature<'a> {
    is_enum: bool,
    is_oneof: bool,
    /// The number, the name, the label and the type of each field.
    fields: Vec<(u32, &'a str, Label, &'a str)>,
}

impl<'a> Signature<'a> {
    /// The signature of `declared`, which is one of `types`.
    fn new(declared: &'a Type, types: &'a [Type]) -> Self {
        let fields = declared.fields.iter();
        let fields = fields.map(|field| (field.number, field.name.as_str(), field.label, field.element.name(types)));
        Self { is_enum: declared.is_enum(), is_oneof: declared.is_oneof, fields: fields.collect() }
    }
}

/// The names of the values of an enum.
struct ValueNames {
    /// The name of 0, if no variant has that number.
    unspecified: Option<String>,
    values: Vec<String>,
}

impl ValueNames {
    /// Chooses names that are free in `names` for the values of the enum `declared`: `Color::Red` becomes `COLOR_RED`.
    /// A value with an explicit number and a name in capitals gets no prefix, so that it can match a foreign file.
    /// Protobuf requires a value with the number 0, so an enum without one also gets a name like `COLOR_UNSPECIFIED`.
    fn claim(declared: &Type, names: &mut Names) -> Self {
        let prefix = snake(&declared.name).to_ascii_uppercase();
        let has_zero = declared.fields.first().is_some_and(|value| value.number == 0);
        let unspecified = if has_zero { None } else { Some(names.claim(&format!("{prefix}_UNSPECIFIED"), "_")) };
        let mut values = Vec::new();
        for value in &declared.fields {
            let own = value.name.to_ascii_uppercase();
            let is_exact = value.explicit.is_some() && own == value.key;
            let wish = if is_exact { own } else { format!("{prefix}_{own}") };
            values.push(names.claim(&wish, "_"));
        }
        Self { unspecified, values }
    }
}

impl Package {
    /// The packages of those services that have the option `grpc`.
    ///
    /// # Errors
    /// Fails if a service has no valid table, or like [`Package::join`].
    pub fn all(services: &[&'static ServiceDescriptor]) -> Result<Vec<Self>, SchemaError> {
        let tables = services.iter().filter_map(|service| Table::new(service).transpose());
        Self::join(tables.collect::<Result<_, _>>()?)
    }

    /// Like [`Package::all`], for a program that is about to use gRPC. A service with a file of numbers (which pins its
    /// Protobuf field numbers) must have a fixed number for every field: any other could change with the next build.
    ///
    /// # Errors
    /// Also fails if a file of numbers lacks a field.
    pub fn all_in_use(services: &[&'static ServiceDescriptor]) -> Result<Vec<Self>, SchemaError> {
        let packages = Self::all(services)?;
        for Table { service, unrecorded, .. } in packages.iter().flat_map(|package| &package.tables) {
            let Some(field) = unrecorded.first() else { continue };
            let name = service.name;
            if let Some((file, _)) = service.grpc.and_then(|options| options.numbers) {
                return Err(SchemaError::Document(format!(
                    "{file} has no number for `{field}` of the service `{name}`: run `schema bless`, and build again"
                )));
            }
        }
        Ok(packages)
    }

    /// Groups tables by package. Renames types whose names conflict within a package, and names the values of enums.
    ///
    /// # Errors
    /// Fails if two have the same full name, or different values for an option of their file.
    pub fn join(mut tables: Vec<Table>) -> Result<Vec<Self>, SchemaError> {
        tables.sort_by_key(|table| (table.package.clone(), table.name.clone()));
        if let Some([table, _]) = tables.windows(2).find(|pair| pair[0].path() == pair[1].path()) {
            let path = table.path();
            let package = &table.package;
            return Err(SchemaError::Document(format!(
                "two services are called `{path}` in gRPC: move one, or rename it with `grpc = \"{package}.Name\"`"
            )));
        }
        let mut packages = Vec::new();
        for tables in tables.chunk_by(|one, other| one.package == other.package) {
            let name = tables[0].package.clone();
            let services: Vec<_> = tables.iter().map(|table| table.service).collect();
            let mut package = Self { options: FileOptions::new(&name, &services)?, name, tables: tables.to_vec() };
            // A type whose name is taken gets the name of its service in front.
            while let Some((table, at)) = package.conflict() {
                let Table { name, types, .. } = &mut package.tables[table];
                types[at].name.insert_str(0, name);
            }
            package.name_values();
            packages.push(package);
        }
        Ok(packages)
    }

    /// The path of its file: `shop/v1/shop.proto`.
    pub fn path(&self) -> String {
        let last = self.name.rsplit('.').find(|part| !is_version(part)).unwrap_or(&self.name);
        format!("{}/{last}.proto", self.name.replace('.', "/"))
    }

    /// The types that it declares, each name once. Each comes with the types of its table, into which the indexes in
    /// its fields point.
    pub fn types(&self) -> Vec<(&Type, &[Type])> {
        let mut seen = BTreeSet::new();
        let mut types = Vec::new();
        for table in &self.tables {
            for declared in table.types.iter().filter(|declared| !declared.is_imported()) {
                if seen.insert(&declared.name) {
                    types.push((declared, table.types.as_slice()));
                }
            }
        }
        types
    }

    /// Whether it needs `google/protobuf/struct.proto`.
    pub fn has_imports(&self) -> bool {
        self.tables.iter().flat_map(|table| &table.types).any(Type::is_imported)
    }

    /// The first type whose name a service or a different type has already: the index of its table, and its own.
    fn conflict(&self) -> Option<(usize, usize)> {
        // A service has no signature, so it differs from every type.
        let mut owners: BTreeMap<&str, Option<Signature<'_>>> =
            self.tables.iter().map(|table| (table.name.as_str(), None)).collect();
        for (table, Table { types, .. }) in self.tables.iter().enumerate() {
            for (at, declared) in types.iter().enumerate() {
                let signature = Some(Signature::new(declared, types));
                let owner = owners.entry(&declared.name).or_insert_with(|| signature.clone());
                if *owner != signature {
                    return Some((table, at));
                }
            }
        }
        None
    }

    /// Names the values of all enums, which share the scope of the package.
    fn name_values(&mut self) {
        let mut names = Names::default();
        // An enum that several services use gets the same names in each of their tables.
        let mut by_enum: BTreeMap<String, ValueNames> = BTreeMap::new();
        let types = self.tables.iter_mut().flat_map(|table| &mut table.types);
        for declared in types.filter(|declared| declared.is_enum()) {
            let named = by_enum.entry(declared.name.clone()).or_insert_with(|| ValueNames::claim(declared, &mut names));
            declared.unspecified.clone_from(&named.unspecified);
            for (field, name) in declared.fields.iter_mut().zip(&named.values) {
                field.name.clone_from(name);
            }
        }
    }
}
