//! Formats an expansion for people.

use proc_macro2::TokenStream;
use syn::{File, Item};

/// The macro prints the expansion of the trait with this name, or of all traits for `1`, to standard error. Cargo does
/// not track the variable: touch the file to compile it again.
const VARIABLE: &str = "TRAITWIRE_EXPAND";

/// Prints `expansion` if the environment variable names the service.
pub(super) fn print_if_asked(service: &str, expansion: &TokenStream) {
    let Ok(asked) = std::env::var(VARIABLE) else { return };
    if asked == "1" || asked == service {
        eprintln!("// The expansion of `{service}`.\n{}", pretty(expansion));
    }
}

/// The formatted source text of an expansion.
pub fn pretty(expansion: &TokenStream) -> String {
    let Ok(file) = syn::parse2::<File>(expansion.clone()) else { return expansion.to_string() };
    file.items.into_iter().map(pretty_item).collect::<Vec<_>>().join("\n")
}

fn pretty_item(item: Item) -> String {
    match item {
        // `prettyplease` does not format the content of a macro.
        Item::Macro(item) if super::names::is_named(&item.mac.path, "if_testing") => {
            let path = item.mac.path;
            let content = pretty(&item.mac.tokens);
            let indented: String = content
                .lines()
                .map(|line| if line.is_empty() { "\n".to_owned() } else { format!("    {line}\n") })
                .collect();
            format!("{}! {{\n{indented}}}\n", super::fingerprint::tokens_text(&path).replace(' ', ""))
        }
        item => prettyplease::unparse(&File { shebang: None, frontmatter: None, attrs: Vec::new(), items: vec![item] }),
    }
}
