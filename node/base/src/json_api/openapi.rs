//! Describes the JSON API as OpenAPI 3.1. The comments of the protos are its descriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use prost_reflect::FileDescriptor;
use serde_json::{Value, json};

use super::schema::{Count, Field, Form, Integer, Method, PACKAGE, SHAPES, ShapeId, Type, methods};
use super::{EVENTS, LINES, PREFIX, PROBLEM};

const JSON: &str = "application/json";
const ABOUT: &str = "The admin API of a Drover hub. Each method is a POST, and one without side effects is also a GET. \
    The manual describes errors, streams and limits in docs/reference/json-api.md.";
const ABOUT_DOCUMENTS: &str = "The manual describes its members: see docs/reference/api.md.";
const ABOUT_STREAMS: &str =
    "In a stream, each line or event has `result`. The last one has `end` or `error`.";

/// The whole document. It depends only on the protos, so it holds nothing about a hub.
pub fn openapi() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| format!("{:#}\n", document()));
    TEXT.as_str()
}

fn document() -> Value {
    let (mut paths, mut tags) = (BTreeMap::new(), BTreeMap::new());
    for method in methods() {
        paths.insert(format!("{PREFIX}{}", method.name), operations(method));
        let service = method.descriptor.parent_service();
        let about = comment(&service.parent_file(), service.path());
        tags.insert(service.name(), described(json!({ "name": service.name() }), &about));
    }
    let token = "The token of an access policy, from `drover policies token`, or of a session.";
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Drover", "version": "1", "description": ABOUT },
        "tags": tags.into_values().collect::<Vec<_>>(),
        "security": [{ "bearer": [] }],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "bearer": { "type": "http", "scheme": "bearer", "description": token },
            },
            "schemas": schemas(),
        },
    })
}

fn operations(method: &Method) -> Value {
    let (descriptor, name) = (&method.descriptor, method.descriptor.name());
    let about = comment(&descriptor.parent_file(), descriptor.path());
    let needs = match method.needs.as_str() {
        "by-kind" => "the permissions of the kind of definition",
        "nothing" => "no credential",
        permissions => permissions,
    };
    let mut post = json!({
        "operationId": name,
        "tags": [descriptor.parent_service().name()],
        "description": format!("{about}\n\nIt needs {needs}.").trim_start(),
        "x-needs": method.needs,
        "responses": responses(method),
    });
    if method.is_open() {
        post["security"] = json!([]);
    }
    let mut get = post.clone();
    post["requestBody"] = json!({ "content": { JSON: { "schema": shape_link(method.input) } } });
    if !method.is_read {
        return json!({ "post": post });
    }
    let parameter = |field: &Field| {
        let parameter = json!({ "name": field.name, "in": "query", "schema": member(field) });
        described(parameter, &field_comment(field))
    };
    let fields = method.input.get().fields.iter();
    get["parameters"] = fields.filter(|field| field.is_parameter()).map(parameter).collect();
    get["operationId"] = json!(format!("{name}ByGet"));
    json!({ "get": get, "post": post })
}

fn responses(method: &Method) -> Value {
    let mut success = json!({ "description": "Success.", "content": {} });
    if method.form != Form::Stream {
        success["content"][JSON] = json!({ "schema": shape_link(method.output) });
    }
    if method.form != Form::Single {
        success["description"] = json!(ABOUT_STREAMS);
        success["content"][LINES] = json!({ "schema": link(&line_name(method)) });
        success["content"][EVENTS] = json!({ "schema": { "type": "string" } });
    }
    json!({
        "200": success,
        "default": { "description": "An error.", "content": { PROBLEM: { "schema": link("Problem") } } },
    })
}

fn schemas() -> BTreeMap<String, Value> {
    let (mut read, mut written) = (BTreeSet::new(), BTreeSet::new());
    let mut schemas = BTreeMap::from([("Problem".to_owned(), problem())]);
    for method in methods() {
        reach(method.input, &mut read);
        reach(method.output, &mut written);
        if method.form != Form::Single {
            let (result, error) = (shape_link(method.output), link("Problem"));
            let members = json!({ "result": result, "error": error, "end": { "type": "object" } });
            schemas.insert(line_name(method), json!({ "type": "object", "properties": members }));
        }
    }
    for id in read.union(&written) {
        let (shape, mut schema) = (id.get(), object(*id));
        let always = shape.fields.iter().filter(|field| is_always_written(field));
        let always: Vec<_> = always.map(|field| field.name.as_str()).collect();
        if !read.contains(id) && !always.is_empty() {
            schema["required"] = json!(always);
        }
        // A client must accept new members in a response.
        if !written.contains(id) {
            schema["additionalProperties"] = json!(false);
        }
        schemas.insert(name(shape.descriptor.full_name()), schema);
        for field in &shape.fields {
            if let Type::Enum(values, labels) = &content(field).kind {
                let labels: Vec<_> = labels.values().collect();
                let about = comment(&values.parent_file(), values.path());
                let schema = described(json!({ "type": "string", "enum": labels }), &about);
                schemas.insert(name(values.full_name()), schema);
            }
        }
    }
    schemas
}

/// Adds a message and those that it contains.
fn reach(id: ShapeId, found: &mut BTreeSet<ShapeId>) {
    if found.insert(id) {
        for inner in id.get().fields.iter().filter_map(|field| content(field).shape()) {
            reach(inner, found);
        }
    }
}

/// The field that gives the type of a field's values. For a map, it is in the pair.
fn content(field: &Field) -> &Field {
    if let Count::Map(pair) = field.count { pair.pair().1 } else { field }
}

fn is_always_written(field: &Field) -> bool {
    match field.count {
        Count::One => field.kind != Type::Document,
        Count::Optional => false,
        Count::List | Count::Map(_) => true,
    }
}

fn object(id: ShapeId) -> Value {
    let (shape, mut members) = (id.get(), BTreeMap::new());
    for field in &shape.fields {
        members.insert(field.name.as_str(), described(member(field), &field_comment(field)));
        if let Some(text_name) = &field.text_name {
            let about = format!("`{}` as text. A response has it if that is UTF-8.", field.name);
            members.insert(text_name.as_str(), json!({ "type": "string", "description": about }));
        }
    }
    let about = comment(&shape.descriptor.parent_file(), shape.descriptor.path());
    described(json!({ "type": "object", "properties": members }), &about)
}

fn member(field: &Field) -> Value {
    let mut schema = scalar(&content(field).kind);
    match field.count {
        Count::One | Count::Optional if is_definition(field) => {
            json!({ "type": "object", "additionalProperties": true })
        }
        Count::One | Count::Optional => schema,
        Count::List => json!({ "type": "array", "items": schema }),
        Count::Map(_) => {
            if content(field).count == Count::Optional {
                schema = json!({ "anyOf": [schema, { "type": "null" }] });
            }
            json!({ "type": "object", "additionalProperties": schema })
        }
    }
}

fn is_definition(field: &Field) -> bool {
    field.kind == Type::Document && field.name == "document"
}

fn scalar(kind: &Type) -> Value {
    match kind {
        Type::Bool => json!({ "type": "boolean" }),
        Type::Integer(Integer { is_quoted: true, .. }) => {
            json!({ "type": "string", "pattern": "^-?[0-9]+$" })
        }
        Type::Integer(Integer { range, .. }) => {
            let mut schema = json!({ "type": "integer", "format": "int64" });
            for (bound, value) in [("minimum", range.start()), ("maximum", range.end())] {
                // Tools would round the limits of 64 bits.
                if value.unsigned_abs() < 1 << 53 {
                    schema[bound] = json!(*value as i64);
                }
            }
            schema
        }
        Type::Double => json!({ "type": ["number", "null"] }),
        Type::Text => json!({ "type": "string" }),
        Type::Document => json!({}),
        Type::Bytes => json!({ "type": "string", "contentEncoding": "base64" }),
        Type::Time => json!({ "type": "string", "format": "date-time" }),
        Type::Duration => json!({ "type": "string", "pattern": r"^-?[0-9]+(\.[0-9]{1,9})?s$" }),
        Type::Enum(values, _) => link(&name(values.full_name())),
        Type::Message(shape) => shape_link(*shape),
    }
}

fn problem() -> Value {
    let text = |about: &str| json!({ "type": "string", "description": about });
    json!({
        "type": "object",
        "description": "An error, as RFC 9457 describes it.",
        "required": ["title", "status", "detail", "code", "reason"],
        "properties": {
            "title": text("The name of the HTTP status."),
            "status": { "type": "integer" },
            "detail": text("For people: what happened, and what to do."),
            "code": text("The code of gRPC, such as NOT_FOUND."),
            "reason": text("For programs, such as DEVICE_NOT_FOUND. It never changes."),
            "field": text("The part of the request that is wrong."),
            "outcome": text("Set to unknown if the request may have taken effect."),
        },
    })
}

fn name(full_name: &str) -> String {
    full_name.trim_start_matches(PACKAGE).replace('.', "")
}

fn line_name(method: &Method) -> String {
    format!("{}Line", method.descriptor.name())
}

fn link(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

fn shape_link(shape: ShapeId) -> Value {
    link(&name(shape.get().descriptor.full_name()))
}

fn described(mut schema: Value, about: &str) -> Value {
    if !about.is_empty() {
        schema["description"] = json!(about);
    }
    schema
}

fn field_comment(field: &Field) -> String {
    let mut about = vec![comment(&field.descriptor.parent_file(), field.descriptor.path())];
    about.extend(field.choice.as_ref().map(|choice| format!("One choice for the {choice}.")));
    about.extend(is_definition(field).then(|| ABOUT_DOCUMENTS.to_owned()));
    about.join(" ").trim_start().to_owned()
}

/// The comment before a declaration. Names of fields between backticks are spelled as in JSON.
fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let source = file.file_descriptor_proto().source_code_info.as_ref();
    let found = source.and_then(|source| source.location.iter().find(|it| it.path == path));
    let lines = found.and_then(|it| it.leading_comments.as_deref()).unwrap_or_default().lines();
    let text = lines.map(str::trim).collect::<Vec<_>>().join("\n");
    text.trim().split('`').map(respelled).collect::<Vec<_>>().join("`")
}

fn respelled(word: &str) -> &str {
    let mut fields = SHAPES.iter().flat_map(|shape| &shape.fields);
    let found = word.contains('_').then(|| fields.find(|field| field.descriptor.name() == word));
    found.flatten().map_or(word, |field| field.name.as_str())
}
