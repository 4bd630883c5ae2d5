//! The summary of a doc comment is its first sentence, wherever the lines are wrapped.

use traitwire_schema::doc_comment::{first_paragraph, summary};
use traitwire_schema::{Catalogue, MethodDescriptor, ServiceDescriptor};

use crate::common::{METHOD, SERVICE};

/// Doc comments and their summaries.
const SUMMARIES: &[(&str, &str)] = &[
    ("", ""),
    (" \n\n", ""),
    ("Reads a key", "Reads a key"),
    ("Reads a key. Fails if there is none.", "Reads a key."),
    ("Is it there? Then read it.", "Is it there?"),
    ("Liest grüne Äpfel. Ändert nichts.", "Liest grüne Äpfel."),
    ("读取一个键。不会改变任何东西。", "读取一个键。"),
    // Line breaks.
    ("Reads a key, or fails\nif there is none. Changes\nnothing.", "Reads a key, or fails if there is none."),
    ("Reads a key.\nChanges nothing.", "Reads a key."),
    ("\n  Reads\n  a key\n \nChanges nothing.", "Reads a key"),
    ("Reads\r\na key\r\n\r\nChanges nothing.\r\n", "Reads a key"),
    // Full stops that end no sentence.
    ("Takes a format, e.g. JSON. Or none.", "Takes a format, e.g. JSON."),
    ("Takes the default, i.e.\n5 s. Or none.", "Takes the default, i.e. 5 s."),
    ("Compares Raft vs. Paxos. Slowly.", "Compares Raft vs. Paxos."),
    ("Follows D. Ongaro. Mostly.", "Follows D. Ongaro."),
    ("Lists keys, leases etc. in order. Slowly.", "Lists keys, leases etc. in order."),
    ("Waits 1.5 s. Then fails.", "Waits 1.5 s."),
    ("Needs release 1.5. Fails otherwise.", "Needs release 1.5."),
    ("Calls example.com/A.B now. Twice.", "Calls example.com/A.B now."),
    ("Votes (Raft, sec. 5.2). Once.", "Votes (Raft, sec. 5.2)."),
    ("Links [Part 1. Votes](a.md). Once.", "Links [Part 1. Votes](a.md)."),
    ("Says \"Hello. Bye\" twice. Loudly.", "Says \"Hello. Bye\" twice."),
    // Code.
    ("Splits at `. A` and `(`. Twice.", "Splits at `. A` and `(`."),
    ("Splits at ``a`. B``. Twice.", "Splits at ``a`. B``."),
    ("Reads a key. `None` if it is missing.", "Reads a key."),
    ("Escapes a ` sign. Twice.", "Escapes a ` sign."),
    ("Reads a key\n```\nget. It\n```", "Reads a key"),
    ("```\nget\n\nput\n```\nReads a key.", "Reads a key."),
    ("```\nnever closed", ""),
    // Lists, headings and tables.
    ("Does one of these:\n- read\n- write", "Does one of these:"),
    ("Does these:\n1. Read.\n2. Write.", "Does these:"),
    ("- Reads\n  a key\n- Writes it", "Reads a key"),
    ("1. Reads a key\n2. Writes it", "Reads a key"),
    ("Fails with the status\n404. Changes nothing.", "Fails with the status 404."),
    ("Subtracts\n-1 from it.", "Subtracts -1 from it."),
    ("# Reading\nReads a key.", "Reading"),
    ("Reads a key\n# Errors\nNone.", "Reads a key"),
    ("Has these codes\n| code | meaning |", "Has these codes"),
];

#[test]
fn a_summary_is_the_first_sentence() {
    for (docs, expected) in SUMMARIES {
        assert_eq!(summary(docs), *expected, "{docs:?}");
    }
}

#[test]
fn the_first_paragraph_has_all_its_sentences() {
    assert_eq!(first_paragraph("Reads\r\na key. Changes\r\nnothing.\r\n\r\nMore."), "Reads a key. Changes nothing.");
}

#[test]
fn no_document_cuts_a_wrapped_sentence() {
    const DOCS: &str = "Reads a key, or fails\nif there is none. Changes\nnothing.\n\nMore.";
    const SUMMARY: &str = "Reads a key, or fails if there is none.";
    static WRAPPED: ServiceDescriptor =
        ServiceDescriptor { methods: &[&MethodDescriptor { name: "get", docs: DOCS, ..METHOD }], ..SERVICE };
    let catalogue = Catalogue::new(&[&WRAPPED]).unwrap();

    for openapi in [catalogue.openapi(), catalogue.openapi_3_0(), catalogue.openapi_3_1()] {
        assert_eq!(openapi["paths"]["/get"]["post"]["summary"], "get");
        assert_eq!(openapi["paths"]["/get"]["post"]["description"], DOCS);
    }
    assert_eq!(catalogue.openrpc()["methods"][0]["summary"], SUMMARY);
    assert!(catalogue.markdown().contains(&format!("| {SUMMARY} |\n")));
    // The text that the page's filter searches.
    assert!(catalogue.html().contains("reads a key, or fails if there is none. changes nothing.\""));
}
