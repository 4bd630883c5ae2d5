//! For each method, a short program in each language that calls it with the example of its arguments.

use super::literal::{ExampleCalls, RUST, literal};
use super::markdown::EXAMPLE_URL;
use super::text::curl;
use crate::catalogue::Token;
use crate::{Catalogue, MethodDescriptor};

pub(super) struct Sample {
    /// The language, as people call it.
    pub(super) language: &'static str,
    pub(super) code: String,
}

/// Writes the samples of one catalogue. The generated clients name all methods together, so that is done once.
pub(super) struct Samples<'a> {
    catalogue: &'a Catalogue,
    python_calls: ExampleCalls,
    typescript_calls: ExampleCalls,
}

impl<'a> Samples<'a> {
    pub(super) fn new(catalogue: &'a Catalogue) -> Self {
        Self { catalogue, python_calls: catalogue.python_calls(), typescript_calls: catalogue.typescript_calls() }
    }

    pub(super) fn of(&self, method: &MethodDescriptor) -> [Sample; 4] {
        [
            Sample { language: "curl", code: self.curl(method) },
            Sample { language: "Rust", code: self.rust(method) },
            Sample { language: "Python", code: self.python(method) },
            Sample { language: "TypeScript", code: self.typescript(method) },
        ]
    }

    fn curl(&self, method: &MethodDescriptor) -> String {
        let command = curl(EXAMPLE_URL, method, &self.catalogue.example_arguments(method));
        // The first of each is an option. Later ones would be within the arguments.
        let command = command.replacen(" -H ", " \\\n  -H ", 1).replacen(" -d ", " \\\n  -d ", 1);
        match self.catalogue.info.token() {
            Token::Required => command + " \\\n  --oauth2-bearer \"$TOKEN\"",
            Token::None | Token::Optional => command,
        }
    }

    /// The call is by name, so that it works without the crate that has the trait.
    fn rust(&self, method: &MethodDescriptor) -> String {
        let name = method.name;
        let arguments = literal(&self.catalogue.example_arguments(method), &RUST);
        let mut imports = "use serde_json::{Value, json};\nuse traitwire::RpcClient;\n".to_owned();
        let call = if method.is_stream() {
            imports += "use traitwire::stream::StreamExt;\n";
            format!(
                "let mut items = client.stream::<_, Value>({name:?}, &arguments).await?;\n\
                 while let Some(item) = items.next().await {{\n    println!(\"{{}}\", item?);\n}}"
            )
        } else {
            format!("let reply: Value = client.try_call({name:?}, &arguments).await?;\nprintln!(\"{{reply}}\");")
        };
        let client = format!("let client = RpcClient::builder({EXAMPLE_URL:?}).build();");
        format!("{imports}\n{client}\nlet arguments = json!({arguments});\n{call}")
    }

    fn python(&self, method: &MethodDescriptor) -> String {
        let call = self.python_calls[method.name].replace('\n', "\n    ");
        let body = if method.is_stream() {
            format!("for item in {call}:\n        print(item)")
        } else {
            format!("reply = {call}\n    print(reply)")
        };
        let setup = "# Save the Python client as client.py. It needs httpx.";
        format!("{setup}\nfrom client import Client\n\nwith Client([{EXAMPLE_URL:?}]) as client:\n    {body}")
    }

    fn typescript(&self, method: &MethodDescriptor) -> String {
        let call = &self.typescript_calls[method.name];
        let body = if method.is_stream() {
            format!("for await (const item of {call}) {{\n  console.log(item);\n}}")
        } else {
            format!("const reply = await {call};\nconsole.log(reply);")
        };
        let setup = "// Save this and the TypeScript client as .mts files.\nimport { Client } from \"./client.mjs\";";
        format!("{setup}\n\nconst client = new Client([{EXAMPLE_URL:?}]);\n{body}")
    }
}
