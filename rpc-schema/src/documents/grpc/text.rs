//! The `.proto` file of a package.

use super::package::Package;
use super::table::{Element, Label, Table, Type};
use super::writer::Text;
use crate::documents::keys;

impl Package {
    /// The text of its file, as `buf format` would write it.
    pub fn text(&self) -> String {
        let mut text = Text::head(&self.name);
        if self.has_imports() {
            text.line("\nimport \"google/protobuf/struct.proto\";");
        }
        text.options(&self.options);
        for table in &self.tables {
            self.write_service(table, &mut text);
        }
        for (declared, types) in self.types() {
            self.write_declaration(declared, types, &mut text);
        }
        text.0
    }

    /// Writes the `service` block of `table`.
    fn write_service(&self, table: &Table, text: &mut Text) {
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
            let request = message(method.request, method.descriptor.takes_stream);
            let declared = format!("{}({request})", method.names[0]);
            let declared = format!("{declared} returns ({})", message(method.response, descriptor.is_stream()));
            let docs = [&*descriptor.description(), &error.unwrap_or_default()];
            text.method(&declared, &docs, descriptor.idempotency, descriptor.deprecated);
        }
        text.line("}");
    }

    /// How the file must spell the type `name`: absolute, with a leading dot, where the short name would resolve to
    /// something else. `is_hidden` is whether a method or the entry type of a map may have the same name.
    fn reference(&self, name: &str, is_hidden: bool) -> String {
        let is_imported = name.contains('.');
        // In a package such as `shop.google`, the name `google.protobuf.Value` would be looked up below `shop`.
        let hides_google = self.name.split('.').skip(1).any(|part| part == "google");
        if is_imported && hides_google {
            format!(".{name}")
        } else if !is_imported && is_hidden {
            format!(".{}.{name}", self.name)
        } else {
            name.to_owned()
        }
    }

    /// Writes the message or enum `declared`, which is one of `types`.
    fn write_declaration(&self, declared: &Type, types: &[Type], text: &mut Text) {
        text.line("");
        text.comment(&[&declared.docs], "");
        let keyword = if declared.is_enum() { "enum" } else { "message" };
        if declared.fields.is_empty() && declared.reserved.is_empty() {
            return text.line(&format!("{keyword} {} {{}}", declared.name));
        }
        text.line(&format!("{keyword} {} {{", declared.name));
        // Reserves the numbers of removed fields, and their names unless `is_used`. An enum reserves only numbers,
        // because the recorded keys are not the names of its values.
        let is_used = |name: &str| declared.is_enum() || declared.fields.iter().any(|field| field.name == name);
        text.reserved(&declared.reserved, is_used);
        // Protobuf requires an enum to begin with 0. This is the name for it if no variant has that number.
        if let Some(unspecified) = &declared.unspecified {
            text.line(&format!("  {unspecified} = 0;"));
        }
        if declared.is_oneof {
            text.line(&format!("  oneof {} {{", declared.oneof_name()));
        }
        let indent = if declared.is_oneof { "    " } else { "  " };
        // A map declares a message of its own, whose name ends with `Entry` and can hide another.
        let has_map = declared.fields.iter().any(|field| matches!(field.label, Label::Map(_)));
        for field in &declared.fields {
            let element = field.element.name(types);
            let element = self.reference(element, has_map && element.ends_with("Entry"));
            let type_text = match field.label {
                _ if declared.is_enum() => String::new(),
                Label::Repeated => format!("repeated {element} "),
                Label::Map(key) => format!("map<{}, {element}> ", key.name(types)),
                // Messages and the fields of a `oneof` can be absent without a label.
                Label::Optional if !declared.is_oneof && !matches!(field.element, Element::Message(_)) => {
                    format!("optional {element} ")
                }
                Label::Single | Label::Optional => format!("{element} "),
            };
            let options = if field.is_deprecated { " [deprecated = true]" } else { "" };
            text.comment(&[&field.docs], indent);
            text.line(&format!("{indent}{type_text}{} = {}{options};", field.name, field.number));
        }
        if declared.is_oneof {
            text.line("  }");
        }
        text.line("}");
    }
}

impl Table {
    /// The comment of the service.
    pub fn docs(&self) -> String {
        let note = keys::proto_note(self.service).unwrap_or_default();
        format!("{}\n\n{note}", self.service.description().trim()).trim().to_owned()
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
