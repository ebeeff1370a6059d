//! Writes a configuration as TOML with a comment for each key, for `drover config show` and `drover dev`.

use serde_json::Value;

use super::settings::{Config, KEYS};

/// A key of a configuration.
#[derive(Debug)]
pub struct Key {
    /// Empty for `peers`.
    pub section: &'static str,
    pub name: &'static str,
    /// In TOML.
    pub value: String,
    /// In Markdown.
    pub meaning: &'static str,
}

/// All keys that a file can set, in the order of their declaration.
pub fn keys(config: &Config) -> Vec<Key> {
    let all = serde_json::to_value(config).expect("a configuration is plain data");
    let key = |&(section, name, doc): &(&'static str, &'static str, &'static str)| {
        let value = literal(all.get(section).unwrap_or(&all).get(name)?);
        Some(Key { section, name, value, meaning: doc.trim().trim_end_matches('.') })
    };
    KEYS.iter().filter_map(key).collect()
}

/// The whole configuration, each key with its meaning. Reading it back gives the same configuration.
///
/// Keys have their full names and defaults are comments, so that a line from the manual can be added anywhere.
pub fn to_toml(config: &Config) -> String {
    let defaults = keys(&Config::default().fit_to_memory());
    let entry = |(Key { section, name, value, meaning }, default): (Key, Key)| {
        let comment = if value == default.value { "# " } else { "" };
        let dot = if section.is_empty() { "" } else { "." };
        format!("# {}\n{comment}{section}{dot}{name} = {value}\n", without_markup(meaning))
    };
    keys(config).into_iter().zip(defaults).map(entry).collect::<Vec<_>>().join("\n")
}

/// Removes backticks, and replaces each link by its text.
fn without_markup(markdown: &str) -> String {
    let mut text = markdown.replace('`', "");
    while let Some((before, rest)) = text.split_once("](")
        && let Some((start, label)) = before.rsplit_once('[')
        && let Some((_, after)) = rest.split_once(')')
    {
        text = format!("{start}{label}{after}");
    }
    text
}

/// JSON strings, numbers, booleans and lists of them are also valid TOML. Objects become inline tables.
fn literal(value: &Value) -> String {
    if let Some(items) = value.as_array().filter(|items| items.iter().any(Value::is_object)) {
        let items: Vec<_> = items.iter().map(literal).collect();
        return format!("[\n    {},\n]", items.join(",\n    "));
    }
    let Value::Object(entries) = value else { return value.to_string() };
    let entries = entries.iter().map(|(key, value)| format!("{key} = {}", literal(value)));
    format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Peer, Sources};

    #[test]
    fn a_meaning_is_shown_as_plain_text() {
        let text = to_toml(&Config::default());
        assert!(
            text.contains("\n# Address for SQL (PostgreSQL's protocol over TLS), or \"off\". The"),
            "{text}"
        );
        assert!(!text.contains("secret ="), "{text}");
    }

    #[test]
    fn what_is_shown_reads_back_as_the_same() {
        let mut config = Config::default();
        config.node.host_names = vec!["hub.example".to_owned(), "quote\"d".to_owned()];
        config.peers = vec![Peer {
            number: 1,
            peer_address: "a:7070".to_owned(),
            admin_address: "a:7443".to_owned(),
            ..Peer::default()
        }];
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("node.toml");
        std::fs::write(&path, to_toml(&config)).expect("a writable folder");
        let read = Sources { file: Some(path), flags: Vec::new() }.load();
        assert_eq!(read.expect("what was shown is valid"), config);
    }
}
