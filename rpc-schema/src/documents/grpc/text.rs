//! The `.proto` file of a package.

use super::package::Package;
use super::table::{Element, Label, Table, Type};
use crate::documents::keys;
use crate::documents::proto::text::Text;

impl Package {
    /// The text of its file, as `buf format` would write it.
    pub fn text(&self) -> String {
        let mut text = Text::head(&self.name);
        if self.has_imports() {
            text.line("\nimport \"google/protobuf/struct.proto\";");
        }
        text.options(&self.options);
        self.tables.iter().for_each(|table| self.service(table, &mut text));
        self.types().into_iter().for_each(|(it, types)| self.declaration(it, types, &mut text));
        text.0
    }

    fn service(&self, table: &Table, text: &mut Text) {
        text.line("");
        text.comment(&[&table.docs()], "");
        text.line(&format!("service {} {{", table.name));
        let message = |at: usize, is_stream: bool| {
            let name = &table.types[at].name;
            // Inside a service, the name of a method hides a message.
            let is_hidden = table.methods.iter().any(|method| method.names[0] == *name);
            format!("{}{}", if is_stream { "stream " } else { "" }, self.reference(name, is_hidden))
        };
        for (at, method) in table.methods.iter().enumerate() {
            let descriptor = method.descriptor;
            let error = method.error.map(|at| format!("An error can have `{}` in its details.", table.types[at].name));
            if at > 0 {
                text.line("");
            }
            let request = message(method.request, method.takes_stream);
            let declared = format!("{}({request})", method.names[0]);
            let declared = format!("{declared} returns ({})", message(method.response, descriptor.is_stream()));
            let docs = [descriptor.docs, &error.unwrap_or_default()];
            text.method(&declared, &docs, descriptor.idempotency, descriptor.deprecated);
        }
        text.line("}");
    }

    /// A type as a file must name it where something else may have its name.
    fn reference(&self, name: &str, is_hidden: bool) -> String {
        match name.contains('.') {
            true if self.name.split('.').skip(1).any(|part| part == "google") => format!(".{name}"),
            false if is_hidden => format!(".{}.{name}", self.name),
            _ => name.to_owned(),
        }
    }

    fn declaration(&self, it: &Type, types: &[Type], text: &mut Text) {
        text.line("");
        text.comment(&[&it.docs], "");
        let keyword = if it.is_enum() { "enum" } else { "message" };
        if it.fields.is_empty() && it.reserved.is_empty() {
            return text.line(&format!("{keyword} {} {{}}", it.name));
        }
        text.line(&format!("{keyword} {} {{", it.name));
        text.reserved(&it.reserved, |name| it.is_enum() || it.fields.iter().any(|field| field.name == name));
        if let Some(unspecified) = &it.unspecified {
            text.line(&format!("  {unspecified} = 0;"));
        }
        if it.is_oneof {
            text.line(&format!("  oneof {} {{", it.oneof_name()));
        }
        let indent = if it.is_oneof { "    " } else { "  " };
        // A map declares a message of its own, whose name ends like this.
        let has_map = it.fields.iter().any(|field| matches!(field.label, Label::Map(_)));
        for field in &it.fields {
            let element = field.element.name(types);
            let element = self.reference(element, has_map && element.ends_with("Entry"));
            let type_text = match field.label {
                _ if it.is_enum() => String::new(),
                Label::Repeated => format!("repeated {element} "),
                Label::Map(key) => format!("map<{}, {element}> ", key.name(types)),
                Label::Optional if !it.is_oneof && !matches!(field.element, Element::Message(_)) => {
                    format!("optional {element} ")
                }
                Label::Single | Label::Optional => format!("{element} "),
            };
            let options = if field.is_deprecated { " [deprecated = true]" } else { "" };
            text.comment(&[&field.docs], indent);
            text.line(&format!("{indent}{type_text}{} = {}{options};", field.name, field.number));
        }
        if it.is_oneof {
            text.line("  }");
        }
        text.line("}");
    }
}

impl Table {
    /// The comment of the service.
    pub fn docs(&self) -> String {
        let note = keys::proto_note(self.service).unwrap_or_default();
        format!("{}\n\n{note}", self.service.docs.trim()).trim().to_owned()
    }
}

impl Type {
    /// The name of its `oneof`, which no field has.
    pub fn oneof_name(&self) -> String {
        let mut name = if self.is_imported() { "kind" } else { "variant" }.to_owned();
        while self.fields.iter().any(|field| field.name == name) {
            name.push_str("_case");
        }
        name
    }
}
