//! Finds phrases that read as translated, in comments, strings, names of functions and documents.

use std::sync::LazyLock;

use regex::{Captures, Regex};

/// A phrase that is never the plain way to say something, and what to write instead.
struct Rule {
    phrase: Regex,
    instead: &'static str,
    /// Whether a match that contains these groups is wrong; some words have plain uses too.
    is_wrong: fn(&Captures<'_>) -> bool,
}

/// A pattern whose word boundaries are those of ASCII. Others rule out the fast engine of `regex`.
fn quick(pattern: &str) -> Regex {
    Regex::new(&pattern.replace(r"\b", r"(?-u:\b)")).expect("the pattern is valid")
}

static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| {
    let always = |_: &Captures<'_>| true;
    let rule = |phrase: &str, instead, is_wrong: fn(&Captures<'_>) -> bool| {
        // A phrase may continue on the next line.
        let phrase = quick(&phrase.replace(' ', r"\s+"));
        Rule { phrase, instead, is_wrong }
    };
    vec![
        rule(r"(?i)\b(\w+ )?(is|are) no (\w+)", "is not a valid …, is not a …", |found| {
            let is_quantity = ["longer", "more", "less", "fewer", "later", "older", "newer", "larger", "smaller"];
            let before = found.get(1).map_or("", |word| word.as_str().trim_end());
            !before.eq_ignore_ascii_case("there") && !is_quantity.contains(&&found[3])
        }),
        rule(r"(?i)\bwho(m|se)?ever\b", "the caller that …, a client that …", always),
        // "Who waits is served." lacks its noun; "Who waits?" does not.
        rule(r"(?m)(^|[.!?|] )\s*Who [^.?!|]*([.?!|]|$)", "the caller that …, a client that …", |found| {
            &found[2] != "?"
        }),
        rule(r"\b(by|for|from|of|than|to|with) who\b", "the caller that …, a client that …", always),
        rule(r"(?i)\btold\b", "says, reports, is passed, is notified", always),
        rule(r"(?i)\bfor ever\b", "forever, indefinitely, without a bound", always),
        rule(r"(?i)\bby lot\b", "at random", always),
        rule(r"(?i)\bso many\b", "this number of …, the given number of …", always),
        rule(r"(?i)\banew\b", "again", always),
        rule(r"(?i)\bas it takes\b", "as needed", always),
        rule(r"(?i)\bcompany\b", "other entries, a batch", always),
    ]
});

/// The odd phrases in a text, each with the number of its line and what to write instead.
pub(crate) fn odd_phrases(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for rule in RULES.iter() {
        for captures in rule.phrase.captures_iter(text).filter(|captures| (rule.is_wrong)(captures)) {
            let phrase = captures.get(0).expect("group 0 is the whole match");
            let line = 1 + text[..phrase.end()].matches('\n').count();
            let words: Vec<_> = phrase.as_str().split_whitespace().take(8).collect();
            found.push((line, format!("`{}`: write \"{}\"", words.join(" "), rule.instead)));
        }
    }
    found.sort();
    found
}

/// The comments, strings and names of functions of a Rust file, on the lines where they are. Code between them becomes
/// `|`, so that no phrase goes from one to the next.
pub(crate) fn prose(source: &str) -> String {
    static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
        let tokens = [
            r"//[^\n]*",
            r####"r###"(?<raw3>(?s:.*?))"###"####,
            r###"r##"(?<raw2>(?s:.*?))"##"###,
            r##"\br#"(?<raw1>(?s:.*?))"#"##,
            r#"\br"(?<raw0>[^"]*)""#,
            r#""(?<string>(?:[^"\\]|\\(?s:.))*)""#,
            r"'(?:[^'\\]|\\[^\n]{1,9}?)'",
            r"\bfn (?<name>\w+)",
            r#"[^\s"'/rf][^\n"'/rf]*|\S"#,
        ];
        quick(&tokens.join("|"))
    });
    let mut prose = String::new();
    let mut end = 0;
    for whole in TOKEN.find_iter(source) {
        prose.push_str(&source[end..whole.start()]);
        end = whole.end();
        if let Some(comment) = whole.as_str().strip_prefix("//") {
            prose.push_str(comment.strip_prefix(['/', '!']).unwrap_or(comment));
            continue;
        }
        // Groups are slow to find, and code has none.
        if !whole.as_str().ends_with(['"', '#']) && !whole.as_str().starts_with("fn ") {
            prose.push('|');
            continue;
        }
        let token = TOKEN.captures(whole.as_str()).expect("the token has matched");
        let texts = ["raw3", "raw2", "raw1", "raw0", "string", "name"];
        match texts.iter().find_map(|group| token.name(group)) {
            Some(text) if token.name("name").is_some() => prose.push_str(&text.as_str().replace('_', " ")),
            Some(text) => prose.push_str(&format!("|{}|", text.as_str())),
            None => prose.push('|'),
        }
    }
    prose
}

/// A Rust file without the expected outputs that are written in it, whose lines are as long as those of the output.
pub(crate) fn without_expected_output(source: &str) -> String {
    static OUTPUT: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r##"(?s)\br#".*?"#|\bexpect!\[\s*"(?:[^"\\]|\\.)*""##).expect("the pattern is valid")
    });
    let breaks = |found: &Captures<'_>| "\n".repeat(found[0].matches('\n').count());
    OUTPUT.replace_all(source, breaks).into_owned()
}

#[test]
fn phrases_are_found_in_prose_alone() {
    let source = r##"//! Nobody is
//! told.
fn a_list_is_no_url(told: char) -> &'static str {
    let anew = '"'; // Who waits?
    println!("for \" ever {}", r#"by "lot""#);
    "is no longer" // There is no end.
}
"##;
    let found: Vec<_> = odd_phrases(&prose(source)).into_iter().map(|(line, _)| line).collect();
    assert_eq!(found, [2, 3]);
    for odd in ["Who waits is served.", "It is sent to who asks.", "It waits for\never.", "Whoever asks."] {
        assert_eq!(odd_phrases(odd).len(), 1, "{odd}");
    }
}
