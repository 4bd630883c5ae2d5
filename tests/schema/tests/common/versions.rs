//! Versions of a service whose fields come and go.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire_schema::{Catalogue, Compat, Contract, MethodDescriptor, SchemaOf, ServiceDescriptor, schema_of};

use super::{METHOD, SERVICE};

#[derive(Clone, Copy)]
pub(crate) enum Version {
    First,
    /// Without `note`, with `stock`, and in another order.
    Second,
    /// With `note` again.
    Third,
    /// The first one with another type of `price`.
    Broken,
}

mod first {
    use super::*;

    /// What the shop sells.
    #[derive(Serialize, Deserialize, JsonSchema)]
    pub(super) struct Item {
        name: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        price: u64,
    }
}

mod second {
    use super::*;

    /// What the shop sells.
    #[derive(Serialize, Deserialize, JsonSchema)]
    pub(super) struct Item {
        price: u64,
        /// How many there are.
        #[serde(default)]
        stock: u32,
        name: String,
    }
}

mod third {
    use super::*;

    #[derive(Serialize, Deserialize, JsonSchema)]
    pub(super) struct Item {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        price: u64,
        #[serde(default)]
        stock: u32,
        name: String,
    }
}

mod broken {
    use super::*;

    #[derive(Serialize, Deserialize, JsonSchema)]
    pub(super) struct Item {
        name: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        price: String,
    }
}

/// The service of a version: `sell` takes a list of items, and `item` answers one.
pub(crate) fn catalogue(version: Version) -> Catalogue {
    let (item, items): (SchemaOf, SchemaOf) = match version {
        Version::First => (schema_of::<first::Item>, schema_of::<Order<first::Item>>),
        Version::Second => (schema_of::<second::Item>, schema_of::<Order<second::Item>>),
        Version::Third => (schema_of::<third::Item>, schema_of::<Order<third::Item>>),
        Version::Broken => (schema_of::<broken::Item>, schema_of::<Order<broken::Item>>),
    };
    let method = |name, arguments, reply| -> &'static MethodDescriptor {
        Box::leak(Box::new(MethodDescriptor { name, arguments, reply, ..METHOD }))
    };
    let methods = vec![method("shop.item", schema_of::<Named>, item), method("shop.sell", items, items)];
    let service: &'static ServiceDescriptor = Box::leak(Box::new(ServiceDescriptor {
        name: "Shop",
        prefix: "shop",
        compat: Compat::None,
        methods: methods.leak(),
        ..SERVICE
    }));
    Catalogue::new(&[service]).expect("the service is valid")
}

pub(crate) fn contract(version: Version) -> Contract {
    Contract::new(&catalogue(version))
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Named {
    name: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Order")]
struct Order<T> {
    items: Vec<T>,
}
