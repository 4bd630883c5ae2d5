//! The options of a `.proto` file that say where the code for Go, Java and C# goes.

use super::names::go_package;
use crate::{SchemaError, ServiceDescriptor};

/// The options of the file of a package. What one of its services sets holds for all of them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FileOptions {
    /// The option `go_package`, or one that follows from the package, since Go's generator needs it.
    pub go_package: String,
    /// The option `java_package`. It implies `java_multiple_files`, so that messages need no outer class.
    pub java_package: Option<String>,
    /// The option `csharp_namespace`.
    pub csharp_namespace: Option<String>,
}

impl FileOptions {
    /// The options of the package of `services`. Fails if two have different values for one.
    pub(super) fn new(package: &str, services: &[&ServiceDescriptor]) -> Result<Self, SchemaError> {
        let declared = services.iter().filter_map(|service| Some((service.name, service.grpc?.file_options)));
        let declared: Vec<_> = declared.collect();
        // The value of an option, or `None` if no service sets it.
        let agreed = |option: &str| {
            let mut values = declared.iter().filter_map(|(service, options)| {
                options.iter().find(|(name, _)| *name == option).map(|(_, value)| (service, *value))
            });
            let Some((first, value)) = values.next() else { return Ok(None) };
            match values.find(|(_, other)| *other != value) {
                None => Ok(Some(value.to_owned())),
                Some((second, other)) => Err(SchemaError::Document(format!(
                    "`{option}` is {value:?} for `{first}` but {other:?} for `{second}`, and both services are in the \
                     file of `{package}`: use the same value, or remove one"
                ))),
            }
        };
        Ok(Self {
            go_package: agreed("go_package")?.unwrap_or_else(|| go_package(package)),
            java_package: agreed("java_package")?,
            csharp_namespace: agreed("csharp_namespace")?,
        })
    }
}
