//! Gives each field its number: the explicit one, else the one in the file of numbers, else the next free one.

use std::collections::{BTreeMap, BTreeSet};

use super::table::{Element, Field, Label, Table, Type};
use crate::catalogue::field_numbers::{following, is_valid};
use crate::catalogue::numbers::{Numbered, NumbersFile, ServiceNumbers, TypeNumbers};
use crate::documents::proto::names::{Names, snake};
use crate::extensions::GrpcOptions;

impl Table {
    /// Numbers and names the fields of all types. The error says what is wrong.
    pub(super) fn number(&mut self, options: GrpcOptions) -> Result<(), String> {
        let (name, text) = options.numbers.unwrap_or_default();
        let file = NumbersFile::parse(name, text).map_err(|error| error.to_string())?;
        let none = ServiceNumbers::default();
        let own = file.services.get(&self.path()).unwrap_or(&none);
        // A type that the services of a package share has the same numbers in all of them.
        let is_near = |path: &str| path.rsplit_once('.').is_some_and(|(package, _)| package == self.package);
        let near: Vec<_> = file.services.iter().filter(|(path, _)| is_near(path)).map(|(_, it)| it).collect();
        let links = self.links(own);
        for (at, it) in self.types.iter_mut().enumerate().filter(|(_, it)| !it.is_imported()) {
            let linked = || links.iter().filter(|(place, _)| *place == at).map(|(_, name)| *name);
            let origin = linked().find(|name| *name == it.name).or_else(|| linked().next()).unwrap_or(&it.name);
            let recorded = [own].iter().chain(&near).find_map(|service| service.types.get(origin));
            it.number(&recorded.cloned().unwrap_or_default(), &mut self.unrecorded)?;
        }
        Ok(())
    }

    /// The types, each with the names of the recorded ones that had its positions. So a type can be renamed.
    fn links<'a>(&self, recorded: &'a ServiceNumbers) -> BTreeSet<(usize, &'a str)> {
        let methods = self.methods.iter().filter_map(|method| {
            let before = method.names.iter().find_map(|name| recorded.methods.get(name))?;
            Some([method.request, method.response].into_iter().chain(method.error).zip(before.split(' ')))
        });
        let (mut open, mut links): (Vec<_>, _) = (methods.flatten().collect(), BTreeSet::new());
        while let Some((at, name)) = open.pop() {
            let Some(before) = recorded.types.get(name).filter(|_| links.insert((at, name))) else { continue };
            for field in &self.types[at].fields {
                if let (Element::Enum(at) | Element::Message(at), Some(before)) = (field.element, field.find(before)) {
                    open.push((at, before.1.element()));
                }
            }
        }
        links
    }

    /// What the file of numbers and the contract record.
    pub(super) fn numbers(&self) -> ServiceNumbers {
        let methods = self.methods.iter().flat_map(|method| {
            let messages = [method.request, method.response].into_iter().chain(method.error);
            let messages = messages.map(|at| self.types[at].name.as_str()).collect::<Vec<_>>().join(" ");
            method.names.iter().map(move |name| (name.clone(), messages.clone()))
        });
        let types = self.types.iter().filter(|it| !it.is_imported()).map(|it| {
            let fields = it.fields.iter().map(|field| {
                let element = field.element.name(&self.types);
                let type_text = match field.label {
                    _ if it.is_enum() => String::new(),
                    Label::Single | Label::Optional => element.to_owned(),
                    Label::Repeated => format!("repeated {element}"),
                    Label::Map(key) => format!("map<{}> {element}", key.name(&self.types)),
                };
                (field.key.clone(), Numbered { number: field.number, type_text })
            });
            (it.name.clone(), TypeNumbers { fields: fields.collect(), reserved: it.reserved.clone() })
        });
        ServiceNumbers { methods: methods.collect(), types: types.collect() }
    }
}

impl Field {
    /// What is recorded under the key of the field, or else under an alias.
    fn find<'a>(&self, recorded: &'a TypeNumbers) -> Option<(&'a String, &'a Numbered)> {
        std::iter::once(&self.key).chain(&self.aliases).find_map(|key| recorded.fields.get_key_value(key))
    }
}

impl Type {
    fn number(&mut self, recorded: &TypeNumbers, unrecorded: &mut Vec<String>) -> Result<(), String> {
        let (owner, is_enum) = (&self.name, self.is_enum());
        let is_allowed = |number: u32| if is_enum { i32::try_from(number).is_ok() } else { is_valid(number) };
        let mut taken: BTreeMap<u32, String> = BTreeMap::new();
        let mut new = Vec::new();
        for field in &mut self.fields {
            let key = &field.key;
            let before = field.find(recorded).map(|(_, before)| before.number.into());
            let Some(wanted) = field.explicit.clone().or(before) else {
                unrecorded.push(format!("{owner}.{key}"));
                new.push(field);
                continue;
            };
            let number = wanted.as_u64().and_then(|it| u32::try_from(it).ok()).filter(|it| is_allowed(*it));
            field.number = number.ok_or_else(|| {
                format!("`{owner}.{key}` has the number {wanted}: use 1 to 536,870,911, but not 19,000 to 19,999")
            })?;
            if let Some(other) = taken.insert(field.number, key.clone()) {
                return Err(format!("`{other}` and `{key}` of `{owner}` both have the number {wanted}: change one"));
            }
        }
        let before = recorded.fields.iter().map(|(key, field)| (field.number, key.clone()));
        self.reserved = before.chain(recorded.reserved.clone()).filter(|(it, _)| !taken.contains_key(it)).collect();
        let mut last = taken.keys().chain(self.reserved.keys()).copied().max().unwrap_or(0);
        for field in new {
            last = following(last);
            if !is_allowed(last) {
                return Err(format!("`{owner}` has no greater number left: give `{}` an explicit one", field.key));
            }
            field.number = last;
        }
        self.fields.sort_by_key(|field| field.number);
        // The older field keeps its name. The package names the values of enums.
        let mut names = Names::default();
        self.fields.iter_mut().for_each(|field| field.name = names.claim(&snake(&field.key), "_"));
        Ok(())
    }
}
