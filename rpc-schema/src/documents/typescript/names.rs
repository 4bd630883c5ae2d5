//! Names of type documents, services and methods in TypeScript, without duplicates.

use crate::catalogue::pascal;
use crate::documents::names::Names;

/// Words of the language that cannot name a type.
const KEYWORDS: &str = "\
abstract any arguments as async await bigint boolean break case catch class const constructor continue debugger \
declare default delete do else enum eval export extends false finally for from function if implements import in \
instanceof interface let module namespace never new null number object package private protected public return \
static string super switch symbol this throw true try type typeof undefined unknown var void while with yield";

/// Global names that the generated code uses. Its other types begin with `$`, which no name from a schema does: a new
/// name here would rename a type that programs use.
const GLOBALS: &str = "\
AbortController AbortSignal Array BigInt CallOptions Client ClientOptions Code Error Executed IntegerKeyed JSON \
AsyncGenerator AsyncIterable Iterable JsonLines bodyOf \
Math MethodErrors Number Object Promise Reader Record RegExp RequestInit Response RpcError String SyntaxError \
Transport WideInteger clearTimeout errorOf fetch isErrorOf isNaN isObject parse setTimeout stringify transport";

/// Names of members that are special in JavaScript. `await`, for example, takes an object with a method `then` for a
/// promise. Keywords are allowed as names of members.
const OBJECT_MEMBERS: &str = "\
__defineGetter__ __defineSetter__ __lookupGetter__ __lookupSetter__ __proto__ arguments caller catch constructor \
finally hasOwnProperty isPrototypeOf propertyIsEnumerable prototype then toJSON toLocaleString toString \
transport valueOf";

/// For types and classes.
pub(super) fn for_types() -> Names {
    Names::without(&[KEYWORDS, GLOBALS])
}

/// For the members of one class.
pub(super) fn for_members() -> Names {
    Names::without(&[OBJECT_MEMBERS])
}

/// `append_entries` as `appendEntries`.
pub(super) fn camel(name: &str) -> String {
    let mut camel = pascal(name);
    if let Some(first) = camel.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    camel
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{camel, for_members, for_types};
    use crate::documents::names::document_names;

    #[test]
    fn no_two_documents_share_a_name_and_none_takes_a_word_of_the_language() {
        let documents = BTreeSet::from(["A", "A.written", "AWritten", "Error", "a-b", "a_b", "2d", "kv.get_all.reply"]);
        let names = document_names(&documents, &mut for_types());
        let names: Vec<(&str, &str)> = names.iter().map(|(document, name)| (*document, name.as_str())).collect();
        let expected = [
            ("2d", "_2d"),
            ("A", "A"),
            ("A.written", "AWritten_"),
            ("AWritten", "AWritten"),
            ("Error", "Error_"),
            ("a-b", "a_b"),
            ("a_b", "a_b_"),
            ("kv.get_all.reply", "KvGetAllReply"),
        ];
        assert_eq!(names, expected);
    }

    #[test]
    fn methods_are_named_as_is_usual() {
        assert_eq!(["append_entries", "get", "x.y"].map(camel), ["appendEntries", "get", "xY"]);
    }

    /// What each object has by itself, and what turns it into something else.
    #[test]
    fn members_take_no_name_that_means_something() {
        let mut names = for_members();
        let given = ["to_string", "then", "valueOf", "constructor", "transport", "get", "get", "delete", "new"]
            .map(|wish| names.claim(&camel(wish)));
        let expected = ["toString_", "then_", "valueOf_", "constructor_", "transport_", "get", "get_", "delete", "new"];
        assert_eq!(given, expected);
    }
}
