//! Names of packages, services, methods, messages and fields in Protobuf, as its style guide and `buf lint` want them.

use std::collections::{BTreeMap, BTreeSet};

use crate::catalogue::pascal;
use crate::compat::{MethodContract, ServiceContract};

/// What the names of all packages begin with.
const ROOT: &str = "traitwire";

/// Names in one scope, each used once.
#[derive(Default)]
pub(in crate::documents) struct Names {
    used: BTreeSet<String>,
}

impl Names {
    /// Marks a name as used and returns it: `wish`, or if that is taken, `wish` with `separator` and a number from 2
    /// on. Names that differ only in case or underscores, such as `a_b` and `Ab`, count as the same.
    pub(in crate::documents) fn claim(&mut self, wish: &str, separator: &str) -> String {
        let mut name = wish.to_owned();
        let mut number = 1;
        while self.used.contains(&folded(&name)) {
            number += 1;
            name = format!("{wish}{separator}{number}");
        }
        self.used.insert(folded(&name));
        name
    }
}

/// What must differ between two names. Fields like `a_b` and `ab` have the same name in some languages, and older
/// versions of `protoc` reject them.
fn folded(name: &str) -> String {
    name.replace('_', "").to_ascii_lowercase()
}

/// The package of each service, in the order of `services`: `traitwire.kv` for `Kv`, or `traitwire.kv.v2` if its prefix
/// is a version such as `v2`. So the path of a method normally does not depend on the other services of a server.
///
/// No two services share a package. If an earlier service has taken it, the name with the prefix is tried
/// (`traitwire.kv.admin`), and then the name with a number (`traitwire.kv_2`).
pub(super) fn packages(services: &[ServiceContract]) -> Vec<String> {
    let mut used = BTreeSet::new();
    let mut packages = Vec::new();
    for service in services {
        let name = format!("{ROOT}.{}", package_part(&service.name));
        let with_prefix = format!("{name}.{}", package_part(&service.prefix));
        let wishes = if is_version(&service.prefix) { vec![with_prefix] } else { vec![name.clone(), with_prefix] };
        // Services with the same name and prefix are rare, but allowed.
        let numbered = (2..).map(|number| format!("{name}_{number}"));
        let free = wishes.into_iter().chain(numbered).find(|wish| !used.contains(wish));
        let package = free.expect("there are more numbers than services");
        used.insert(package.clone());
        packages.push(package);
    }
    packages
}

/// `name` as a part of a package. In a package with a part `google`, Protobuf's own types would be looked up there.
fn package_part(name: &str) -> String {
    let part = snake(name);
    if part == "google" { format!("{part}_service") } else { part }
}

/// Whether a prefix is a version as Protobuf writes them: `v2` or `v1beta3`.
pub(in crate::documents) fn is_version(prefix: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let Some(rest) = prefix.strip_prefix('v') else { return false };
    match rest.split_once("alpha").or_else(|| rest.split_once("beta")) {
        Some((major, minor)) => is_number(major) && is_number(minor),
        None => is_number(rest),
    }
}

/// The default of the option `go_package`: `shop/v1;shopv1` for `shop.v1`. Generated code lands beside its file.
pub(super) fn go_package(package: &str) -> String {
    let path = package.replace('.', "/");
    match package.split('.').collect::<Vec<_>>()[..] {
        [.., name, version] if is_version(version) => format!("{path};{name}{version}"),
        // Go's generator refuses a path that has neither a dot nor a slash.
        [_] => format!("./{path}"),
        _ => path,
    }
}

/// The name of a service.
pub(super) fn service(service: &ServiceContract) -> String {
    type_name(&service.name, "Service")
}

/// The methods of a service, each with a unique Protobuf name. The service's prefix is left out: `lease.grant` is
/// `Grant` if the prefix is `lease`, and otherwise `LeaseGrant`. A name that does not begin with a letter gets `Method`
/// in front.
pub(super) fn methods(service: &ServiceContract) -> Vec<(String, &MethodContract)> {
    let prefix = format!("{}.", service.prefix);
    let mut names = Names::default();
    let mut named = Vec::new();
    for method in &service.methods {
        let unprefixed = method.name.strip_prefix(&prefix).unwrap_or(&method.name);
        named.push((names.claim(&type_name(unprefixed, "Method"), ""), method));
    }
    named
}

/// `name` as the name of a service, a method or a message. `begin` stands before a name that begins with a digit, or in
/// place of one without letters.
pub(in crate::documents) fn type_name(name: &str, begin: &str) -> String {
    let name = pascal(name);
    if name.starts_with(|first: char| first.is_ascii_alphabetic()) { name } else { format!("{begin}{name}") }
}

/// The names of the fields with these names in JSON, which are in the order of their numbers: the older field keeps its
/// name.
pub(super) fn fields<'a>(in_json: impl Iterator<Item = &'a str>, names: &mut Names) -> BTreeMap<&'a str, String> {
    in_json.map(|name| (name, names.claim(&snake(name), "_"))).collect()
}

/// `name` in snake case: `toJSON` as `to_json`, `$ref` as `ref`. Names in Protobuf must begin with a letter, so `2fa`
/// becomes `field_2fa`.
pub(in crate::documents) fn snake(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    let mut snake = String::with_capacity(name.len() + 4);
    for (at, &letter) in letters.iter().enumerate() {
        let separates = begins_word(&letters, at) || !letter.is_ascii_alphanumeric();
        if separates && !snake.is_empty() && !snake.ends_with('_') {
            snake.push('_');
        }
        if letter.is_ascii_alphanumeric() {
            snake.push(letter.to_ascii_lowercase());
        }
    }
    let snake = snake.trim_end_matches('_');
    if snake.starts_with(|first: char| first.is_ascii_alphabetic()) {
        snake.to_owned()
    } else {
        format!("field_{snake}").trim_end_matches('_').to_owned()
    }
}

/// Whether the letter at `at` is a capital that begins a further word, as `J` in `toJSON` and `P` in `HTTPProxy`.
fn begins_word(letters: &[char], at: usize) -> bool {
    if at == 0 || !letters[at].is_ascii_uppercase() {
        return false;
    }
    let before = letters[at - 1];
    let follows_acronym = before.is_ascii_uppercase() && letters.get(at + 1).is_some_and(char::is_ascii_lowercase);
    before.is_ascii_lowercase() || before.is_ascii_digit() || follows_acronym
}

/// The name that Protobuf gives a field in JSON if the file does not set one: `ttlMs` for `ttl_ms`.
pub(in crate::documents) fn default_json_name(field: &str) -> String {
    let mut words = field.split('_');
    let first = words.next().unwrap_or_default();
    std::iter::once(first.to_owned()).chain(words.map(pascal)).collect()
}

/// Whether Protobuf accepts `name` as the name of a field in JSON. It keeps names in brackets for extensions.
pub(super) fn is_json_name(name: &str) -> bool {
    !name.is_empty() && !name.starts_with('[') && !name.contains('\0')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_have_names_that_protobuf_accepts() {
        let names = ["ttl_ms", "toJSON", "HTTPProxy", "$ref", "ref-id", "__proto__", "with space", "2d", "größe", "$"];
        let expected =
            ["ttl_ms", "to_json", "http_proxy", "ref", "ref_id", "proto", "with_space", "field_2d", "gr_e", "field"];
        assert_eq!(names.map(snake), expected);
    }

    #[test]
    fn no_two_names_are_alike() {
        let in_json = ["to_json", "toJSON", "to_json_2", "tojson"];
        let names = fields(in_json.into_iter(), &mut Names::default());
        let given = in_json.map(|name| names[name].as_str());
        assert_eq!(given, ["to_json", "to_json_2", "to_json_2_2", "tojson_3"]);
    }

    #[test]
    fn default_names_in_json_are_those_of_protobuf() {
        let names = ["key", "ttl_ms", "a_2", "x2_y"].map(default_json_name);
        assert_eq!(names, ["key", "ttlMs", "a2", "x2Y"]);
    }

    #[test]
    fn a_package_belongs_to_one_service() {
        let service = |name: &str, prefix: &str| ServiceContract {
            name: name.to_owned(),
            prefix: prefix.to_owned(),
            compat: crate::Compat::Full,
            reserved: Vec::new(),
            methods: Vec::new(),
        };
        let services = [
            service("Kv", ""),
            service("Kv", "v2"),
            service("Kv", "v2beta1"),
            service("KvWatch", "kv"),
            service("Kv", "east"),
            service("Kv", "east"),
            service("Lock", "v1"),
            service("Google", ""),
        ];
        let expected = [
            "traitwire.kv",
            "traitwire.kv.v2",
            "traitwire.kv.v2beta1",
            "traitwire.kv_watch",
            "traitwire.kv.east",
            "traitwire.kv_2",
            "traitwire.lock.v1",
            "traitwire.google_service",
        ];
        assert_eq!(packages(&services), expected);
    }
}
