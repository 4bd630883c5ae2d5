//! What the service index of an application does at compile time: it joins the services of several crates, and refuses
//! names that two of them claim. Within one crate, the source scan of the build script checks that.

use crate::descriptor::{MethodDescriptor, ServiceDescriptor};

/// Fills the places of a list until it is joined.
static PLACEHOLDER: ServiceDescriptor = ServiceDescriptor::new("");

/// One list of the services of several crates. `N` must be the number of all services.
///
/// # Panics
/// At compile time, if it is not.
pub const fn join_services<const N: usize>(lists: &[&[&'static ServiceDescriptor]]) -> [&'static ServiceDescriptor; N] {
    let mut joined = [&PLACEHOLDER; N];
    let mut next = 0;
    let mut list = 0;
    while list < lists.len() {
        let mut service = 0;
        while service < lists[list].len() {
            joined[next] = lists[list][service];
            next += 1;
            service += 1;
        }
        list += 1;
    }
    assert!(next == N, "the length of a joined service index is wrong");
    joined
}

/// Refuses to compile if one wire name reaches methods of two services, or one that another service has reserved.
///
/// # Panics
/// At compile time, with a message that contains the name and both services.
pub const fn assert_distinct_names(services: &[&'static ServiceDescriptor]) {
    let mut first = 0;
    while first < services.len() {
        let mut second = 0;
        while second < services.len() {
            if first != second {
                check_pair(services[first], services[second]);
            }
            second += 1;
        }
        first += 1;
    }
}

/// Checks every wire name and alias of `second` against `first`.
const fn check_pair(first: &'static ServiceDescriptor, second: &'static ServiceDescriptor) {
    let mut method = 0;
    while method < second.methods.len() {
        let names = second.methods[method];
        check_name(first, second, names.name);
        let mut alias = 0;
        while alias < names.aliases.len() {
            check_name(first, second, names.aliases[alias]);
            alias += 1;
        }
        method += 1;
    }
}

/// Panics if `first` claims or reserves `name`, which is a wire name of `second`.
const fn check_name(first: &ServiceDescriptor, second: &ServiceDescriptor, name: &str) {
    let mut method = 0;
    while method < first.methods.len() {
        if has_name(first.methods[method], name) {
            clash(first, second, name, "` is claimed by two services: `");
        }
        method += 1;
    }
    if contains(first.reserved, name) {
        clash(first, second, name, "` is reserved by one service and claimed by another: `");
    }
}

const fn has_name(method: &MethodDescriptor, name: &str) -> bool {
    is_same(method.name, name) || contains(method.aliases, name)
}

const fn contains(names: &[&str], name: &str) -> bool {
    let mut i = 0;
    while i < names.len() {
        if is_same(names[i], name) {
            return true;
        }
        i += 1;
    }
    false
}

/// `==` of strings cannot run at compile time.
const fn is_same(a: &str, b: &str) -> bool {
    let a = a.as_bytes();
    let b = b.as_bytes();
    if a.len() != b.len() {
        return false;
    }
    let mut i = 0;
    while i < a.len() {
        if a[i] != b[i] {
            return false;
        }
        i += 1;
    }
    true
}

const fn clash(first: &ServiceDescriptor, second: &ServiceDescriptor, name: &str, what: &str) -> ! {
    fail(&["the wire name `", name, what, first.name, "` in ", first.file, " and `", second.name, "` in ", second.file])
}

/// The bytes of the longest message of a compile error; longer ones are cut.
const MESSAGE_BYTES_MAX: usize = 512;

/// Panics with a message that is put together at compile time, where `format!` cannot run.
const fn fail(mut parts: &[&str]) -> ! {
    let mut bytes = [0; MESSAGE_BYTES_MAX];
    let mut len = 0;
    while let [part, rest @ ..] = parts {
        // A part that does not fit is left out.
        let (_, free) = bytes.split_at_mut(len);
        if let Some((place, _)) = free.split_at_mut_checked(part.len()) {
            place.copy_from_slice(part.as_bytes());
            len += part.len();
        }
        parts = rest;
    }
    let (written, _) = bytes.split_at(len);
    match std::str::from_utf8(written) {
        Ok(message) => panic!("{}", message),
        Err(_) => panic!("two services claim one wire name"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static GET: MethodDescriptor = method("get", &["read"]);
    static PUT: MethodDescriptor = method("put", &[]);
    static READ: MethodDescriptor = method("read", &[]);

    const fn method(name: &'static str, aliases: &'static [&'static str]) -> MethodDescriptor {
        MethodDescriptor { aliases, ..MethodDescriptor::new(name) }
    }

    const fn service(
        name: &'static str,
        methods: &'static [&'static MethodDescriptor],
        reserved: &'static [&'static str],
    ) -> ServiceDescriptor {
        ServiceDescriptor { methods, reserved, file: "src/lib.rs", line: 1, ..ServiceDescriptor::new(name) }
    }

    static STORE: ServiceDescriptor = service("Store", &[&GET], &["drop"]);
    static WRITER: ServiceDescriptor = service("Writer", &[&PUT], &[]);
    static READER: ServiceDescriptor = service("Reader", &[&READ], &[]);
    static DROP: MethodDescriptor = method("drop", &[]);
    static DROPPER: ServiceDescriptor = service("Dropper", &[&DROP], &[]);

    #[test]
    fn services_of_several_crates_are_one_list() {
        static JOINED: [&ServiceDescriptor; 3] = join_services(&[&[], &[&STORE], &[&WRITER, &READER]]);
        assert_eq!(JOINED.map(|service| service.name), ["Store", "Writer", "Reader"]);
        const { assert_distinct_names(&[&STORE, &WRITER]) };
    }

    #[test]
    fn a_name_that_two_crates_claim_is_refused_with_both_places() {
        let message = |services: &[&'static ServiceDescriptor]| {
            let panic = std::panic::catch_unwind(|| assert_distinct_names(services)).expect_err("they clash");
            panic.downcast_ref::<String>().cloned().expect("the panic has a message")
        };
        assert_eq!(
            message(&[&STORE, &READER]),
            "the wire name `read` is claimed by two services: `Store` in src/lib.rs and `Reader` in src/lib.rs"
        );
        assert_eq!(
            message(&[&DROPPER, &STORE]),
            "the wire name `drop` is reserved by one service and claimed by another: `Store` in src/lib.rs and \
             `Dropper` in src/lib.rs"
        );
    }
}
