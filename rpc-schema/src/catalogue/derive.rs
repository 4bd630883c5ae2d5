//! From descriptors to schemas: runs the schema function of every message.
//!
//! Every message has a schema generator of its own. A single one would not do: schemars confuses some types of the same
//! name, such as those that are declared in functions. Inside one message, it adds a number to the name of the second
//! type with the same name, as in `Reply2`. That is undone here. `identity.rs` finds out which types of different
//! messages are the same, and `names.rs` gives each type a name of its own.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use schemars::generate::{Contract, SchemaSettings};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value};

use crate::references::{rewrite_docs, with_references};
use crate::schema::DEFINITIONS;
use crate::{MethodDescriptor, SchemaOf, ServiceDescriptor};

/// The contracts of a type, as schemars calls them: how it is read, and how it is written.
const CONTRACTS: [Contract; 2] = [Contract::Deserialize, Contract::Serialize];

/// The index of the contract for reading, in every array that has an element for each contract.
pub(super) const READ: usize = 0;

/// The index of the contract for writing.
pub(super) const WRITE: usize = 1;

/// What a message is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Arguments,
    Reply,
    Error,
}

impl Role {
    /// Whether the server reads the message. It writes the others.
    pub(super) fn is_read(self) -> bool {
        self == Self::Arguments
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Arguments => "arguments",
            Self::Reply => "reply",
            Self::Error => "error",
        }
    }
}

/// One message of one method.
pub(super) struct Root {
    pub(super) service: &'static ServiceDescriptor,
    pub(super) method: &'static MethodDescriptor,
    pub(super) role: Role,
    schema: SchemaOf,
}

impl Root {
    /// All messages of `services`, in the order of declaration.
    pub(super) fn all(services: &[&'static ServiceDescriptor]) -> Vec<Self> {
        let mut roots = Vec::new();
        for &service in services {
            for &method in service.methods {
                roots.push(Self { service, method, role: Role::Arguments, schema: method.arguments });
                roots.push(Self { service, method, role: Role::Reply, schema: method.reply });
                if let Some(error) = method.error {
                    roots.push(Self { service, method, role: Role::Error, schema: error.schema });
                }
            }
        }
        roots
    }

    /// The name of the message's document if its type has no name.
    pub(super) fn document_name(&self) -> String {
        format!("{}.{}", self.method.name, self.role.as_str())
    }
}

/// The schemas of all messages, and the types in them. References lead to the indexes of `occurrences`.
#[derive(Default)]
pub(super) struct Derived {
    /// The schemas of each message, one for each contract.
    pub(super) messages: Vec<[Value; 2]>,
    pub(super) occurrences: Vec<Occurrence>,
}

/// A named type in one message.
pub(super) struct Occurrence {
    /// The index of the message.
    pub(super) root: usize,
    /// The name that the type gives itself. Other types may have the same.
    pub(super) name: String,
    /// The schema under each contract. A message may contain a type only when it is read, or only when it is written.
    pub(super) forms: [Option<Value>; 2],
}

/// Derives two schemas for each of the messages `roots`: as serde reads it, and as serde writes it. A message needs
/// only one of them. But without both, a type that is only read could not be compared with a type of the same name that
/// is only written, and the two would pass for one.
pub(super) fn derive(roots: &[Root]) -> Derived {
    let mut derived = Derived::default();
    for (index, root) in roots.iter().enumerate() {
        // The occurrences of this message begin here. The second call of `add` reuses those of the first.
        let first = derived.occurrences.len();
        let read = derived.add(index, root, READ, first);
        let written = derived.add(index, root, WRITE, first);
        derived.messages.push([read, written]);
    }
    derived
}

/// Runs the schema function of each type in `roots`, and drops the results. All messages share a generator here, so
/// this takes a small part of the time of [`derive()`].
pub(super) fn visit_types(roots: &[Root]) {
    for contract in &CONTRACTS {
        let mut generator = new_generator(contract);
        for root in roots {
            (root.schema)(&mut generator);
        }
    }
}

fn new_generator(contract: &Contract) -> SchemaGenerator {
    let mut settings = SchemaSettings::draft2020_12();
    settings.contract = contract.clone();
    settings.into_generator()
}

impl Derived {
    /// Returns the schema of the message `root` as it is read or as it is written: `contract` is `READ` or `WRITE`.
    /// `index` is the position of the message among all messages.
    ///
    /// Each named type in the message is stored as an entry of `self.occurrences`, and references then lead to the
    /// index of that entry. The entries of this message begin at `first`, and both contracts share them.
    fn add(&mut self, index: usize, root: &Root, contract: usize, first: usize) -> Value {
        // `run` calls schemars, and `real_names` undoes the numbers that it adds to duplicate names.
        let (mut schema, mut definitions) = run(root, &CONTRACTS[contract], &[]);
        rewrite_docs(&mut schema);
        definitions.values_mut().for_each(rewrite_docs);
        let real_names = real_names(root, &CONTRACTS[contract], &definitions);
        // The index of each occurrence, by the name that the generator of this message has given the type.
        let mut occurrences: BTreeMap<String, usize> = BTreeMap::new();
        for local in definitions.keys() {
            let name = real_names.get(local).unwrap_or(local);
            // The other contract may have added the type already. Types that share a name come in the same order under
            // both, so each takes the first entry of that name that this loop has not used yet.
            let is_same =
                |at: &usize| self.occurrences[*at].name == *name && !occurrences.values().any(|taken| taken == at);
            let known = (first..self.occurrences.len()).find(is_same);
            let at = match known {
                Some(at) => at,
                None => {
                    self.occurrences.push(Occurrence { root: index, name: name.clone(), forms: [None, None] });
                    self.occurrences.len() - 1
                }
            };
            occurrences.insert(local.clone(), at);
        }
        // Redirects a reference from the name of a type, which is escaped as in a URL, to the index of its occurrence.
        // A reference to no definition keeps its name.
        let target = |name: &str| {
            let name = decoded(name);
            match occurrences.get(&name) {
                Some(at) => format!("{DEFINITIONS}{at}"),
                None => format!("{DEFINITIONS}{name}"),
            }
        };
        for (local, definition) in definitions {
            self.occurrences[occurrences[&local]].forms[contract] = Some(with_references(definition, &target));
        }
        with_references(schema, &target)
    }
}

/// Runs schemars on a message with a new generator, and returns its schema and its definitions.
///
/// The names in `reserved` count as taken, so a type with such a name gets a number. That reveals whether a name such
/// as `Reply2` is a type's own, or one that schemars has made from `Reply`.
fn run(root: &Root, contract: &Contract, reserved: &[&String]) -> (Value, Map<String, Value>) {
    let mut generator = new_generator(contract);
    for name in reserved {
        // Defines a placeholder type with this name.
        RESERVED_NAME.set((*name).clone());
        generator.subschema_for::<Reserved>();
    }
    let schema = (root.schema)(&mut generator).to_value();
    // The first definitions are the placeholders that reserve the names.
    let definitions = generator.take_definitions(false).into_iter().skip(reserved.len()).collect();
    (schema, definitions)
}

/// The real names of types to which schemars has added a number, by their numbered names.
///
/// `Reply2` is suspect if there is also a `Reply`, but may be a real name. To find out, the message is derived again
/// with the suspect names already taken. Then a type with the real name `Reply2` becomes `Reply22`, and one called
/// `Reply` becomes `Reply3`.
fn real_names(root: &Root, contract: &Contract, definitions: &Map<String, Value>) -> BTreeMap<String, String> {
    let is_defined = |name: &&str| definitions.contains_key(*name);
    let suspects: Vec<&String> =
        definitions.keys().filter(|name| without_last_digits(name).any(|base| is_defined(&base))).collect();
    if suspects.is_empty() {
        return BTreeMap::new();
    }
    let (_, second_run) = run(root, contract, &suspects);
    let mut real_names = BTreeMap::new();
    // Both runs define the same types in the same order.
    for (name, second_name) in definitions.keys().zip(second_run.keys()) {
        // If the second run has only appended to a name (`Reply2` -> `Reply22`), that name is real.
        if !suspects.contains(&name) || second_name.starts_with(name.as_str()) {
            continue;
        }
        // Both runs have numbered the real name, so it is a base of both results, and another type has it.
        let common_bases =
            without_last_digits(name).filter(|base| without_last_digits(second_name).any(|other| other == *base));
        if let Some(longest) = common_bases.filter(is_defined).last() {
            real_names.insert(name.clone(), longest.to_owned());
        }
    }
    real_names
}

/// Decodes a name from a reference: a JSON pointer (RFC 6901, section 3) in a URL fragment (RFC 3986, section 3.5).
pub(super) fn decoded(name: &str) -> String {
    percent_decode_str(name).decode_utf8_lossy().replace("~1", "/").replace("~0", "~")
}

/// The names from which schemars may have made `name` by adding a number, the shortest first: `Reply` and `Reply2` for
/// `Reply23`. Such a number never begins with 0.
fn without_last_digits(name: &str) -> impl Iterator<Item = &str> {
    let stem = name.trim_end_matches(|letter: char| letter.is_ascii_digit());
    (stem.len()..name.len()).filter(|&split| !name[split..].starts_with('0')).map(|split| &name[..split])
}

thread_local! {
    /// The current name of [`Reserved`]. `JsonSchema` offers no other way to give a type several names.
    static RESERVED_NAME: RefCell<String> = const { RefCell::new(String::new()) };
}

/// A type that only reserves a name.
struct Reserved;

impl JsonSchema for Reserved {
    fn schema_name() -> Cow<'static, str> {
        RESERVED_NAME.with_borrow(Clone::clone).into()
    }

    fn schema_id() -> Cow<'static, str> {
        RESERVED_NAME.with_borrow(|name| format!("{}::Reserved::{name}", module_path!())).into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!(true)
    }
}
