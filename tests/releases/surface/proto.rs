//! What clients that were generated from a `.proto` file rely on.

/// The methods, fields and values of enums in a file, each after the full name of what contains it.
pub(super) fn declarations(text: &str) -> Vec<String> {
    let mut package = "";
    let mut scopes = Vec::new();
    let mut found = Vec::new();
    for line in text.lines().map(str::trim) {
        // Options such as `[deprecated = true]` may come and go.
        let declaration = line.split(['[', '{', ';']).next().unwrap().trim_end();
        let (keyword, name) = declaration.split_once(' ').unwrap_or((declaration, ""));
        match keyword {
            _ if line.starts_with("//") => continue,
            "" | "import" | "option" | "reserved" | "syntax" => {}
            "}" => drop(scopes.pop()),
            "package" => package = name,
            // A type has its full name only where a method hides the short one.
            _ => found.push(format!(
                "{}: {}",
                [&[package], &scopes[..]].concat().join("."),
                declaration.replace(&format!(".{package}."), "")
            )),
        }
        if line.ends_with('{') {
            scopes.push(name);
        }
    }
    found
}

/// The path of the method in one of those declarations.
pub(super) fn path(declaration: &str) -> Option<String> {
    let (service, method) = declaration.split_once(": rpc ")?;
    Some(format!("/{service}/{}", method.split('(').next()?))
}
