//! Codecs as the formats use them: a script, or a compiled protobuf schema.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_core::definitions::violation;
use drover_core::document::{Object, Value, Violation};
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{FileDescriptor, MessageDescriptor};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::javascript::Script;

/// The name of the schema in errors.
const FILE: &str = "codec.proto";
/// The parser of schemas recurses.
const NESTING_MAX: usize = 32;
/// The compiler repeats the names of the package and the outer messages for each field.
const NAME_BYTES_MAX: usize = 256;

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
struct Source(File);

impl FileResolver for Source {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if name == FILE { Ok(self.0.clone()) } else { GoogleFileResolver::new().open_file(name) }
    }
}

fn compile(source: &str) -> Result<FileDescriptor, String> {
    if nesting(source) > NESTING_MAX {
        return Err(format!("nest at most {NESTING_MAX} levels"));
    }
    // Only this form of the error has the line.
    let explain = |error: protox::Error| format!("{error:?}");
    let file = File::from_source(FILE, source).map_err(explain)?;
    if longest_name(file.file_descriptor_proto()) > NAME_BYTES_MAX {
        return Err(format!("use at most {NAME_BYTES_MAX} bytes for a name with its package"));
    }
    let mut compiler = Compiler::with_file_resolver(Source(file));
    compiler.open_file(FILE).map_err(explain)?;
    let schema = compiler.descriptor_pool().get_file_by_name(FILE);
    let schema = schema.ok_or("the schema is empty")?;
    message(&schema, None).map(|_| schema)
}

/// The deepest nesting of brackets, outside of comments and strings.
fn nesting(source: &str) -> usize {
    let (mut rest, mut open, mut deepest) = (source.as_bytes(), Vec::<u8>::new(), 0_usize);
    while let Some((&byte, after)) = rest.split_first() {
        let skipped = match (byte, after) {
            (b'/', [b'/', ..]) => after.iter().position(|it| *it == b'\n'),
            (b'/', [b'*', text @ ..]) => {
                text.windows(2).position(|it| it == b"*/").map(|at| at + 3)
            }
            (b'"' | b'\'', _) => {
                let mut is_escaped = false;
                let end = after.iter().position(|it| {
                    let is_end = *it == b'\n' || (*it == byte && !is_escaped);
                    is_escaped = *it == b'\\' && !is_escaped;
                    is_end
                });
                end.map(|at| at + 1)
            }
            _ => Some(0),
        };
        match (open.last(), byte) {
            (_, b'{' | b'<' | b'[') => open.push(byte),
            (Some(b'{'), b'}') | (Some(b'<'), b'>') | (Some(b'['), b']') => _ = open.pop(),
            _ => {}
        }
        deepest = deepest.max(open.len());
        rest = &after[skipped.unwrap_or(after.len())..];
    }
    deepest
}

/// The length of the longest full name of a message or a service.
fn longest_name(file: &FileDescriptorProto) -> usize {
    fn longest(messages: &[DescriptorProto]) -> usize {
        messages.iter().map(|it| it.name().len() + longest(&it.nested_type)).max().unwrap_or(0)
    }
    let services = file.service.iter().map(|service| service.name().len());
    file.package().len() + services.fold(longest(&file.message_type), usize::max)
}
