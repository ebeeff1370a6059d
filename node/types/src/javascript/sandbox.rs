//! The child process `drover decoder`. It runs one call at a time, each in a new runtime, so nothing leaks between devices (P5).
//!
//! It limits memory and output. The node limits CPU time, by killing it.

use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::parent_id;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use drover_cluster::confinement::confine;
use drover_core::json::IN_PARTS;
use rquickjs::context::EvalOptions;
use rquickjs::convert::Coerced;
use rquickjs::{Context, Ctx, Function, Runtime, Value};
use rustix::process::{Resource, Rlimit, setrlimit};

use super::frames::{OUTPUT_BYTES_MAX, OVERRUN, RETURNED, THROWN, frame};

const MEMORY_BYTES_MAX: usize = 32 * 1024 * 1024;
const STACK_BYTES_MAX: usize = 1024 * 1024;
/// For the whole process, in case the engine's own count fails.
const DATA_BYTES_MAX: u64 = 512 * 1024 * 1024;
const EXCEPTION_CHARACTERS_MAX: usize = 400;

const HOST: &str = include_str!("host.js");
const BUFFER: &str = include_str!("buffer.js");

/// Serves the socket on standard input until the node closes it.
pub fn run_decoder() -> ExitCode {
    match serve() {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => ExitCode::SUCCESS,
        Ok(()) | Err(_) => ExitCode::FAILURE,
    }
}

fn serve() -> io::Result<()> {
    let mut node = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let warning = confine(&[]).err().unwrap_or_default();
    end_with_the_node()?;
    set_limits()?;
    node.write_all(&frame(warning.as_bytes()))?;
    loop {
        let (source, input) = (read(&mut node)?, read(&mut node)?);
        let (mark, text) = call(&source, &input);
        node.write_all(&frame(&[&[mark], text.as_bytes()].concat()))?;
    }
}

/// Without this, a codec that loops would outlive a node that is killed. Linux's signal for that also comes when only the
/// thread ends that started the child.
fn end_with_the_node() -> io::Result<()> {
    let node = parent_id();
    let watch = move || {
        while parent_id() == node {
            thread::sleep(Duration::from_secs(2));
        }
        std::process::exit(1);
    };
    thread::Builder::new().spawn(watch).map(drop)
}

/// After this the process can open no file and no socket, even on a system that cannot confine it.
fn set_limits() -> io::Result<()> {
    for (resource, limit) in [
        (Resource::Nofile, 0),
        (Resource::Fsize, 0),
        (Resource::Core, 0),
        (Resource::Nproc, 0),
        (Resource::Data, DATA_BYTES_MAX),
    ] {
        setrlimit(resource, Rlimit { current: Some(limit), maximum: Some(limit) })?;
    }
    Ok(())
}

fn read(node: &mut UnixStream) -> io::Result<String> {
    let mut length = [0; 4];
    node.read_exact(&mut length)?;
    let mut content = vec![0; u32::from_be_bytes(length) as usize];
    node.read_exact(&mut content)?;
    String::from_utf8(content).map_err(io::Error::other)
}

fn call(source: &str, input: &str) -> (u8, String) {
    let out_of_memory = || (OVERRUN, format!("{} MiB of memory", MEMORY_BYTES_MAX >> 20));
    let context = Runtime::new().and_then(|runtime| {
        runtime.set_memory_limit(MEMORY_BYTES_MAX);
        runtime.set_max_stack_size(STACK_BYTES_MAX);
        Context::full(&runtime)
    });
    let Ok(context) = context else { return out_of_memory() };
    context.with(|context| match run(&context, source, input) {
        Ok(output) if output.len() > OUTPUT_BYTES_MAX => {
            (OVERRUN, format!("{} KiB of output: {IN_PARTS}", OUTPUT_BYTES_MAX >> 10))
        }
        Ok(output) => (RETURNED, output),
        Err(error) => match describe(&context, &error) {
            Some(text) if !text.contains("out of memory") => (THROWN, text),
            Some(_) | None => out_of_memory(),
        },
    })
}

fn run(context: &Ctx<'_>, source: &str, input: &str) -> rquickjs::Result<String> {
    let begin: Function<'_> = context.eval(HOST)?;
    let finish: Function<'_> = begin.call((input,))?;
    // Parsing it takes longer than most codecs run.
    if source.contains("Buffer") {
        context.eval::<(), _>(BUFFER)?;
    }
    // Vendors' codecs assign to variables that they have not declared.
    let mut sloppy = EvalOptions::default();
    sloppy.strict = false;
    sloppy.filename = Some("codec.js".to_owned());
    context.eval_with_options::<Value<'_>, _>(source, sloppy)?;
    finish.call(())
}

/// The exception, with the line that threw it. `None`: there was no memory left for one.
fn describe(context: &Ctx<'_>, error: &rquickjs::Error) -> Option<String> {
    if !error.is_exception() {
        return Some(error.to_string());
    }
    let thrown = Some(context.catch()).filter(|thrown| !thrown.is_null())?;
    let stack: Option<String> = thrown.as_object().and_then(|it| it.get("stack").ok());
    let place = stack.as_deref().and_then(|it| it.lines().find(|line| line.contains("codec.js")));
    let Coerced(text): Coerced<String> = thrown.get().ok()?;
    let text: String = text.chars().take(EXCEPTION_CHARACTERS_MAX).collect();
    let place: String = place.unwrap_or_default().chars().take(EXCEPTION_CHARACTERS_MAX).collect();
    Some(format!("{text} {}", place.trim()).trim_end().to_owned())
}
