//! Callers read doc comments without rustdoc's own syntax.

use schemars::JsonSchema;
use traitwire_schema::doc_comment::description;
use traitwire_schema::{Catalogue, MethodDescriptor, ServiceDescriptor, schema_of};

use crate::common::{METHOD, SERVICE};

#[test]
fn what_only_rustdoc_understands_is_removed() {
    for (docs, expected) in [
        ("A [`crate::Page`], [`Self::get()`] or [`struct@Page<T>`].", "A `Page`, `get()` or `Page<T>`."),
        ("A [Page], [api::Page] or [`vec!`].", "A Page, api::Page or `vec!`."),
        ("[The next\npage](crate::Page#fields) and [`get`](Self::get()).", "The next\npage and `get`."),
        ("[One][`Page`], [two][page], [page].\n\n[page]: crate::Page", "One, two, page."),
        ("[`Page`][] and [é](é::Ü)", "`Page` and é"),
        ("```\n# use api::Page;\n#\n#[derive(A)]\n  # hidden();\n## shown\n```", "```\n#[derive(A)]\n# shown\n```"),
        ("```no_run\n# a();\nb();\n```", "```rust\nb();\n```"),
        ("- A:\n  ~~~rust,compile_fail,E0277\n  # a();\n  b();\n  ~~~", "- A:\n  ~~~rust\n  b();\n  ~~~"),
        ("```sh,ignore\n# A comment.\n```", "```sh\n# A comment.\n```"),
        ("````\n```\n# a();\n````\n# Errors", "````\n```\n````\n# Errors"),
        ("Reads.\n\n```\n# assert!(true);\n```", "Reads."),
        ("Reads.\n\n    # a();\n    b([`C`]);", "Reads.\n\n    b([`C`]);"),
        ("- A\n\n    A [`Page`].", "- A\n\n    A `Page`."),
    ] {
        assert_eq!(description(docs), expected);
    }
}

#[test]
fn all_other_markdown_stays() {
    for docs in [
        "",
        "# Errors\n\nFails.\n",
        "[A](https://e.org/a_(b)), [`B`](b.md), [C](#c), [D](../), [E](mailto:e@e.org), ![F](f.png)",
        "[`Page`], [the RFC][Rfc] and [Rfc].\n\n[`Page`]: https://e.org/page\n[rfc]: https://e.org/rfc",
        "[0, 1], [optional], [x], [TODO], rows[Index], m[i][j], [`a`, `b`], [me@e.org], [open",
        r"`[Page]`, `` [`Page`] `` and \[Page]",
        "A note[^1].\n\n[^1]: Text",
        "```python\n# A comment.\nrows = [Page]\n```",
        "```text\n# A heading\n",
        "```\n```",
    ] {
        assert_eq!(description(docs), docs);
    }
}

/// # A [`crate::Title`]
/// A [`crate::Type`].
#[derive(JsonSchema)]
#[allow(dead_code)]
struct Page {
    /// A [`crate::Field`].
    kind: Kind,
}

#[derive(JsonSchema)]
#[allow(dead_code)]
enum Kind {
    /// A [`crate::Variant`].
    First,
}

#[test]
fn no_api_description_has_the_syntax_of_rustdoc() {
    static GET: MethodDescriptor = MethodDescriptor {
        docs: "A [`crate::Method`].\n\n```no_run\n# use crate::Hidden;\nget();\n```",
        arguments: schema_of::<Page>,
        reply: schema_of::<Vec<Page>>,
        ..METHOD
    };
    static PAGES: ServiceDescriptor = ServiceDescriptor { docs: "A [`crate::Service`].", methods: &[&GET], ..SERVICE };
    let catalogue = Catalogue::new(&[&PAGES]).unwrap();
    let mut files = catalogue.files();
    files.push(("show".to_owned(), catalogue.show("method", "").unwrap()));
    for (name, text) in &files {
        assert!(!text.contains("crate::") && !text.contains("no_run"), "{name}: {text}");
    }
    let openapi = catalogue.openapi().to_string();
    for name in ["Service", "Method", "Title", "Type", "Field", "Variant"] {
        assert!(openapi.contains(&format!("A `{name}`")), "{name}: {openapi}");
    }
}
