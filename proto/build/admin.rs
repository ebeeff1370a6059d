//! Compiles the public package, and generates what prost and tonic do not: the credential that each method needs, and
//! the traits `Call` and `Paged` for requests.

use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use protox::Compiler;
use protox::prost_reflect::{DescriptorPool, MethodDescriptor};

const FOLDER: &str = "drover/admin/v1";

pub fn compile(out: &Path) -> Result<(), Box<dyn Error>> {
    let files = fs::read_dir(FOLDER)?.map(|entry| Ok(entry?.path()));
    let mut files = files.collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|file| file.extension().is_some_and(|ending| ending == "proto"));
    files.sort();
    let mut compiler = Compiler::new(["."])?;
    compiler.include_imports(true).include_source_info(true).open_files(files)?;

    let mut config = tonic_prost_build::Config::new();
    config.enable_type_names();
    tonic_prost_build::configure()
        .codec_path("crate::budget::Budgeted")
        .compile_fds_with_config(compiler.file_descriptor_set(), config)?;
    fs::write(out.join("admin.methods.rs"), methods(&compiler.descriptor_pool())?)?;
    // Unlike the types of prost, this encoding keeps our own options.
    fs::write(out.join("admin.bin"), compiler.encode_file_descriptor_set())?;
    let schema = compiler.include_source_info(false).encode_file_descriptor_set();
    Ok(fs::write(out.join("admin.schema.bin"), schema)?)
}

fn methods(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let needs = pool.get_extension_by_name("drover.admin.v1.needs").ok_or("no option `needs`")?;
    let (mut services, mut table, mut code) = (Vec::new(), Vec::new(), String::new());
    for service in pool.services() {
        services.push(service.full_name().to_owned());
        for method in service.methods() {
            let path = format!("/{}/{}", service.full_name(), method.name());
            let options = method.options();
            let credential = options.get_extension(&needs).as_str().unwrap_or_default().to_owned();
            if credential.is_empty() {
                return Err(format!("{path} has no option (needs): see options.proto").into());
            }
            traits(&method, &path, &mut code)?;
            table.push((path, credential));
        }
    }
    writeln!(code, "/// The full names of all services.")?;
    writeln!(code, "pub const SERVICES: &[&str] = &{services:?};")?;
    writeln!(code, "/// The HTTP/2 path of each method, and its option `needs`.")?;
    writeln!(code, "pub const METHODS: &[(&str, &str)] = &{table:?};")?;
    Ok(code)
}

/// A request stands for the method after which it is named. Other methods may use it too.
fn traits(method: &MethodDescriptor, path: &str, code: &mut String) -> std::fmt::Result {
    let (input, output) = (method.input(), method.output());
    let (request, response) = (input.name(), output.name());
    if method.is_client_streaming() || request != format!("{}Request", method.name()) {
        return Ok(());
    }
    let name = if method.is_server_streaming() { "StreamCall" } else { "Call" };
    writeln!(
        code,
        "impl {name} for {request} {{ const PATH: &'static str = {path:?}; type Response = {response}; }}"
    )?;
    if input.get_field_by_name("page_token").is_none() {
        return Ok(());
    }
    writeln!(
        code,
        "impl Paged for {request} {{
            fn advance(&mut self, page: &{response}) -> bool {{
                self.page_token.clone_from(&page.next_page_token);
                !self.page_token.is_empty()
            }}
        }}"
    )
}
