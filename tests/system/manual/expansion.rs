//! Compares the generated code that a document shows with what the macro generates.

use regex::Regex;
use traitwire_schema::codegen;

/// The blocks of a document that have this language, such as `rust,ignore`.
pub(super) fn blocks<'a>(document: &'a str, language: &str) -> Vec<&'a str> {
    let fence = format!("```{language}\n");
    let after_fences = document.split(&fence).skip(1);
    after_fences.map(|rest| rest.split_once("\n```").unwrap().0).collect()
}

/// Checks that `shown` is a part of the expansion of the first annotated trait in `source`. A line `// ...` stands for
/// any code, and other comments are the document's own.
pub(super) fn assert_is_generated(shown: &str, source: &str) {
    let expansion = expand(source);
    let generated = normalize(&expansion);
    let mut rest = generated.as_str();
    for part in shown.split("// ...\n") {
        let Some((_, after)) = rest.split_once(&normalize(part)) else {
            panic!("the macro does not generate\n{part}\nat this place in\n{expansion}");
        };
        rest = after;
    }
}

fn expand(source: &str) -> String {
    let annotated_trait = Regex::new(r"(?s)#\[traitwire::service\((.*?)\)\]\n(.*?\n\})").unwrap();
    let (_, [options, item]) = annotated_trait.captures(source).expect("the source has an annotated trait").extract();
    codegen::pretty(&codegen::expand(options.parse().unwrap(), item.parse().unwrap()))
}

/// Code without comments, absolute paths and layout. Braces and commas count as layout, because formatters differ in
/// where they put them around closures, match arms and last arguments.
fn normalize(code: &str) -> String {
    let comment = Regex::new(r"(?m)^\s*//.*$").unwrap();
    let absolute_path = Regex::new(r"::(?:traitwire|core|std)(?:::\w+)*::(\w+)").unwrap();
    let layout = Regex::new(r"[\s{},]").unwrap();
    let code = comment.replace_all(code, "");
    let code = absolute_path.replace_all(&code, "$1");
    layout.replace_all(&code, "").into_owned()
}
