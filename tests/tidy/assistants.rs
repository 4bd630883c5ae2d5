//! What coding assistants read: `docs/llms.txt` lists the guide, and `traitwire-raft` carries the page of rules.
//!
//! `UPDATE_EXPECT=1 cargo test --features gate --test tidy assistants` rewrites the lists in `docs/llms.txt`.

use expect_test::expect_file;

use super::root;

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

/// The lists of `llms.txt` that follow that of `rules.md`: one for each part of the guide.
fn lists_of(summary: &str) -> String {
    let mut lists = String::new();
    for line in summary.lines().skip_while(|line| *line != "# Start") {
        if let Some(part) = line.strip_prefix("# ") {
            // In this format, a reader with little room leaves out the list with that name.
            let title = if part == "Contribute" { "Optional" } else { part };
            lists += &format!("\n## {title}\n\n");
        } else if line.contains("](") && !line.contains("](rules.md)") {
            // The book has no Markdown files.
            lists += &format!("{}\n", line.trim_start().replace(".md)", ".html)"));
        }
    }
    lists
}

#[test]
fn llms_txt_lists_the_rules_first_and_then_every_page() {
    let text = read("docs/llms.txt");
    let (head, _) = text.split_once("\n## Start\n").unwrap();
    assert!(head.contains("](rules.html)"), "docs/llms.txt must begin with the rules");
    let lists = lists_of(&read("docs/SUMMARY.md"));
    assert!(lists.lines().count() > 50, "the search has missed the pages:\n{lists}");
    expect_file![root().join("docs/llms.txt")].assert_eq(&format!("{head}{lists}"));
}

#[test]
fn the_raft_crate_carries_the_rules() {
    assert!(read("raft/rules.md") == read("docs/rules.md"), "raft/rules.md must be a symbolic link to docs/rules.md");
}
