//! Codecs as the formats use them: a script, or a compiled protobuf schema.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_core::definitions::violation;
use drover_core::document::{Object, Value, Violation};
use prost_reflect::{FileDescriptor, MessageDescriptor};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::javascript::Script;

/// The name of the schema in errors.
const FILE: &str = "codec.proto";
/// The parser of schemas recurses.
const NESTING_MAX: usize = 32;

pub(crate) type Codecs = BTreeMap<String, Codec>;

/// Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) enum Codec {
    Script(Arc<Script>),
    Schema(FileDescriptor),
}

impl Codec {
    /// Compiles a schema. A script is first parsed when it runs.
    pub(crate) fn read(document: &Object) -> Result<Self, Violation> {
        let source = |key| document.get(key).and_then(Value::as_text);
        if let Some(source) = source("javascript") {
            return Ok(Self::Script(Arc::new(Script::new(source))));
        }
        let schema = compile(source("protobuf").unwrap_or_default());
        schema.map(Self::Schema).map_err(|problem| violation("protobuf", problem))
    }
}

/// The message of this name, with or without its package. Without a name, the first one.
pub(crate) fn message(
    schema: &FileDescriptor,
    name: Option<&str>,
) -> Result<MessageDescriptor, String> {
    let is_meant = |message: &MessageDescriptor| {
        name.is_none_or(|name| message.name() == name || message.full_name() == name)
    };
    let missing = || format!("the schema has no message {}", name.unwrap_or("at all"));
    schema.messages().find(is_meant).ok_or_else(missing)
}

/// Serves one schema and Google's well-known types. It reads no files.
struct Source(String);

impl FileResolver for Source {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if name == FILE {
            File::from_source(name, &self.0)
        } else {
            GoogleFileResolver::new().open_file(name)
        }
    }
}

fn compile(source: &str) -> Result<FileDescriptor, String> {
    let depths = source.bytes().scan(0_usize, |depth, byte| {
        *depth = (*depth + usize::from(byte == b'{')).saturating_sub(usize::from(byte == b'}'));
        Some(*depth)
    });
    if depths.max().unwrap_or(0) > NESTING_MAX {
        return Err(format!("nest at most {NESTING_MAX} levels"));
    }
    let mut compiler = Compiler::with_file_resolver(Source(source.to_owned()));
    // Only this form of the error has the line.
    compiler.open_file(FILE).map_err(|error| format!("{error:?}"))?;
    let schema = compiler.descriptor_pool().get_file_by_name(FILE);
    let schema = schema.ok_or("the schema is empty")?;
    message(&schema, None).map(|_| schema)
}
