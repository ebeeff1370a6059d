//! Builds the console with npm, compresses its files, and lists them for `src/files.rs`.
//!
//! This runs only if the console or the protos have changed. Without the feature `pages` the list is empty.
//! The files include the manual. An edit of the manual alone rebuilds only a release, so that it delays no test.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const CONSOLE: &str = "..";
/// What the result depends on, besides `../src`. The folders that npm fills are not among it.
const SOURCES: [&str; 11] = [
    "../index.html",
    "../package.json",
    "../package-lock.json",
    "../buf.gen.yaml",
    "../compress.js",
    "../manual.css",
    "../manual.js",
    "../manual-search.js",
    "../tsconfig.json",
    "../vite.config.ts",
    "../../../proto/drover/admin",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let mut list = String::from("static FILES: &[File] = &[\n");
    if std::env::var_os("CARGO_FEATURE_PAGES").is_some() {
        for source in SOURCES {
            println!("cargo::rerun-if-changed={source}");
        }
        if std::env::var("PROFILE")? == "release" {
            println!("cargo::rerun-if-changed=../../../docs");
        }
        // This script writes `gen`. If Cargo watched it, the next call would compile this package a second time.
        for entry in fs::read_dir("../src")? {
            let path = entry?.path();
            if !path.ends_with("gen") {
                println!("cargo::rerun-if-changed={}", path.display());
            }
        }
        install()?;
        let built = out.join("console");
        npm(&["run", "build", "--", "--outDir", &built.display().to_string(), "--emptyOutDir"])?;
        for file in files(&built)? {
            let name = file.strip_prefix(&built)?.display().to_string();
            let (name, path) = (format!("{name:?}"), format!("{:?}", file.display().to_string()));
            write!(list, "    File {{ name: {name}, plain: include_bytes!({path}), ")?;
            writeln!(list, "brotli: include_bytes!(concat!({path}, \".br\")) }},")?;
        }
    }
    fs::write(out.join("console.rs"), list + "];\n")?;
    Ok(())
}

/// Installs the packages of the lock file, unless that was done before.
fn install() -> Result<(), Box<dyn std::error::Error>> {
    let folder = Path::new(CONSOLE);
    let (wanted, installed) =
        (folder.join("package-lock.json"), folder.join("node_modules/.installed"));
    if fs::read(&installed).ok() != Some(fs::read(&wanted)?) {
        npm(&["ci", "--no-audit", "--no-fund", "--ignore-scripts"])?;
        fs::copy(wanted, installed)?;
    }
    Ok(())
}

fn npm(arguments: &[&str]) -> Result<(), Box<dyn std::error::Error>> {
    let advice =
        "`make setup` installs Node and npm; `--no-default-features` builds without the console";
    let run = Command::new("npm").args(arguments).current_dir(CONSOLE).output();
    let run = run.map_err(|error| format!("npm cannot be run ({error}): {advice}"))?;
    if run.status.success() {
        return Ok(());
    }
    let said = [run.stdout, run.stderr].concat();
    Err(format!("npm {} failed: {advice}\n{}", arguments[0], String::from_utf8_lossy(&said)).into())
}

/// All files that are served. Each has a compressed one beside it.
fn files(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        } else if path.extension().is_none_or(|ending| ending != "br") {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}
