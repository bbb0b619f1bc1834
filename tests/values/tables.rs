//! Reads the product's tables of routes, commands and parameters, and derives from them the variants of each change.

use super::Store;
use super::changes::{CONTRADICTIONS, EXCLUDED, OPTIONS, RUST_OPTIONS, WAYS, Way};
use super::model::{Key, Meaning, Step};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// The parameters of each operation, as [`changes`](super::changes) spells them. One with keywords also has an entry for each,
/// such as `?ttl=keep`.
pub struct Tables(BTreeMap<String, BTreeSet<String>>);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Interface {
    Http,
    CommandLine,
    Rust,
    Redis,
}

/// A way to change a value, with at most one option for the expiry and one other.
pub struct Variant {
    pub request: &'static str,
    pub steps: &'static [Step],
    pub options: Vec<(&'static str, Meaning)>,
}

impl Tables {
    pub async fn read(store: &mut Store) -> Tables {
        let mut tables = Tables(BTreeMap::new());
        tables.add_routes(&store.http.get("/openapi.json").await.ok().json());
        tables.add_subcommands(&store.run(&["completions", "fish"]).await);

        for name in store.redis.call("COMMAND LIST").await.trim_matches(['[', ']']).split(' ') {
            if store.redis.call(&format!("COMMAND INFO {name}")).await.contains("+write") {
                tables.add(&name.to_uppercase(), ["MULTI", "WATCH", "EVAL"]);
            }
        }
        for (methods, options) in RUST_OPTIONS {
            methods.split(' ').for_each(|method| tables.add(method, options.split(' ')));
        }
        tables
    }

    pub fn add(&mut self, operation: &str, parameters: impl IntoIterator<Item = impl Into<String>>) {
        self.0.entry(operation.into()).or_default().extend(parameters.into_iter().map(Into::into));
    }

    fn add_routes(&mut self, openapi: &Json) {
        let resolve = |item: &Json| match item["$ref"].as_str() {
            Some(reference) => openapi.pointer(&reference[1..]).expect("a valid reference").clone(),
            None => item.clone(),
        };

        for (path, methods) in members(&openapi["paths"]) {
            for (method, operation) in members(methods).filter(|(name, _)| !["get", "head", "parameters"].contains(&name.as_str()))
            {
                let route = format!("{} {path}", method.to_uppercase());
                self.add(&route, [""; 0]);

                let parameters = [methods, operation].map(|item| item["parameters"].as_array());
                for parameter in parameters.into_iter().flatten().flatten().map(resolve) {
                    let name = parameter["name"].as_str().expect("a name");
                    match parameter["in"].as_str() {
                        Some("path") => {}
                        Some("query") => self.add(&route, with_keywords(&format!("?{name}"), &parameter["schema"])),
                        _ => self.add(&route, [name]),
                    }
                }

                for (name, schema) in
                    members(&resolve(&operation["requestBody"]["content"]["application/json"]["schema"])["properties"])
                {
                    // The members of a list's entries stand for the list.
                    let entry = resolve(&schema["items"]);
                    let own = if entry["properties"].is_object() {
                        members(&entry["properties"]).collect()
                    } else {
                        vec![(name, schema)]
                    };
                    own.into_iter().for_each(|(name, schema)| self.add(&route, with_keywords(&format!(".{name}"), schema)));
                }
            }
        }
    }

    /// clap generates the script from its table, with a line for each flag:
    /// `complete -c henge -n "__fish_henge_using_subcommand put" -s f -l file -d 'Store the…'`.
    fn add_subcommands(&mut self, script: &str) {
        let mut global = BTreeSet::<String>::new();
        for line in script.lines().filter_map(|line| line.strip_prefix("complete -c henge -n \"")) {
            let (condition, rest) = line.split_once('"').expect("a quoted condition");
            let words = Vec::from_iter(rest.split(' ').take_while(|word| *word != "-d"));
            let value_of =
                |option: &str, dashes: &str| Some(format!("{dashes}{}", words.iter().skip_while(|word| **word != option).nth(1)?));
            let flag = value_of("-l", "--").or(value_of("-s", "-"));

            match condition.split([' ', ';']).nth(1) {
                Some(subcommand) => self.add(&format!("henge {subcommand}"), flag.filter(|flag| !global.contains(flag))),
                None => global.extend(flag),
            }
        }
    }

    /// The operations and parameters that are neither crossed nor excluded.
    pub fn omissions(&self) -> Vec<String> {
        let is_excluded = |name: &str| exclusions().any(|excluded| excluded == name);
        let mut omissions = Vec::new();

        for (operation, parameters) in self.0.iter().filter(|(operation, _)| !is_excluded(operation)) {
            let requests =
                Vec::from_iter(ways().map(|(request, _)| *request).filter(|request| operation_of(request) == *operation));
            if requests.is_empty() {
                omissions.push(operation.clone());
                continue;
            }

            let words = || requests.iter().flat_map(|request| request.split(' ')).chain(OPTIONS.iter().map(|(word, _)| *word));
            let is_crossed = |parameter: &str| words().any(|word| name_of(word) == parameter || word.replace('"', "") == parameter);
            let omitted = parameters.iter().filter(|parameter| !is_crossed(parameter) && !is_excluded(parameter));
            omissions.extend(omitted.map(|parameter| format!("{operation} {parameter}")));
        }
        omissions
    }

    /// The ways, options and exclusions that name nothing in the tables. A table that was misread would have many.
    pub fn leftovers(&self) -> Vec<String> {
        let requests = ways().map(|(request, _)| *request).filter(|request| Interface::of(request) != Interface::Rust);
        let names = OPTIONS.iter().map(|(word, _)| name_of(word)).chain(exclusions()).map(String::from);
        let is_listed = |name: &String| self.0.contains_key(name) || self.0.values().any(|parameters| parameters.contains(name));
        requests.map(operation_of).chain(names).filter(|name| !is_listed(name)).collect()
    }

    /// Every way, with every pair of options that its operation has.
    pub fn variants(&self) -> Vec<Variant> {
        let mut variants = Vec::new();
        for &(request, steps) in ways() {
            let parameters = self.0.get(&operation_of(request));
            let is_open = |name: &str| {
                parameters.is_some_and(|listed| listed.contains(name)) && !request.split(' ').any(|word| name_of(word) == name)
            };
            let choices = |for_expiry: bool| {
                let fits = |(word, meaning): &(&str, Meaning)| is_open(name_of(word)) && is_for_expiry(*meaning) == for_expiry;
                Vec::from_iter([None].into_iter().chain(OPTIONS.iter().copied().filter(fits).map(Some)))
            };

            for expiry in choices(true) {
                for other in choices(false) {
                    variants.push(Variant { request, steps, options: expiry.into_iter().chain(other).collect() });
                }
            }
        }
        variants
    }
}

impl Variant {
    /// The request, followed by the options.
    pub fn words(&self) -> impl Iterator<Item = &'static str> {
        self.request.split(' ').chain(self.options.iter().map(|(word, _)| *word))
    }

    /// True if it has an option besides that for the expiry.
    pub fn has_other_option(&self) -> bool {
        self.options.iter().any(|(_, meaning)| !is_for_expiry(*meaning))
    }

    pub fn applies_to(&self, key: &Key) -> bool {
        // Blocks and scripts have a limit on the size of values.
        let is_too_large = key.is_large() && self.options.iter().any(|(_, meaning)| matches!(meaning, Meaning::Atomic));
        !is_too_large && !self.steps.iter().any(|step| matches!(step, Step::Only(test) if !test(key)))
    }

    /// The key afterwards; `None` if the request must be refused.
    pub fn expected(&self, before: &Key) -> Option<Key> {
        let has_all = |starts: &&str| starts.split(' ').all(|start| self.words().any(|word| word.starts_with(start)));
        if CONTRADICTIONS.iter().any(has_all) {
            return None;
        }
        before.after(self.steps, &Vec::from_iter(self.options.iter().map(|(_, meaning)| *meaning)))
    }
}

impl Interface {
    pub fn of(request: &str) -> Interface {
        match request {
            _ if request.starts_with("henge ") => Interface::CommandLine,
            _ if request.contains(" /") => Interface::Http,
            _ if request.contains("::") => Interface::Rust,
            _ => Interface::Redis,
        }
    }
}

/// The name of a request's route or command in the tables.
fn operation_of(request: &str) -> String {
    let words = Vec::from_iter(request.rsplit("; ").next().expect("a command").split(' '));
    match Interface::of(request) {
        Interface::Http if let Some((start, _)) = words[1].split_once("#/") => format!("{} {start}{{key}}/{{path}}", words[0]),
        Interface::Http | Interface::CommandLine => words[..2].join(" ").replace('#', "{key}"),
        Interface::Rust | Interface::Redis => words[0].into(),
    }
}

fn ways() -> impl Iterator<Item = &'static Way> {
    WAYS.into_iter().flatten()
}

fn exclusions() -> impl Iterator<Item = &'static str> {
    EXCLUDED.iter().flat_map(|(names, _)| names.split(", "))
}

fn name_of(word: &str) -> &str {
    word.split_once('=').map_or(word, |(name, _)| name)
}

fn is_for_expiry(meaning: Meaning) -> bool {
    matches!(meaning, Meaning::Written(_) | Meaning::Renew(_) | Meaning::ExpireKey(_))
}

fn members(object: &Json) -> impl Iterator<Item = (&String, &Json)> {
    object.as_object().into_iter().flatten()
}

/// A parameter, and one entry for each word that its schema allows as its value.
fn with_keywords(name: &str, schema: &Json) -> Vec<String> {
    let mut entries = vec![name.to_string()];
    for (keyword, value) in members(schema) {
        let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        if ["pattern", "const", "enum"].contains(&keyword.as_str()) {
            let words = items.iter().filter_map(Json::as_str).flat_map(|text| text.split(['(', '|', ')']));
            let words = words.filter(|word| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase()));
            entries.extend(words.map(|word| format!("{name}={word}")));
        } else {
            entries.extend(items.iter().flat_map(|item| with_keywords(name, item)));
        }
    }
    entries
}
