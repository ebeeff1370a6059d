//! Tests that this machine cannot run, for lack of a privilege or a program. They fail in CI and are listed elsewhere.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io, thread};

use parking_lot::Mutex;

use crate::peers::postgres;
use crate::{disk, faketime};

/// The Python that finds Debian's Python packages.
pub const DEBIAN_PYTHON: &str = "/usr/bin/python3";

/// The needs of the tests that this process has started. nextest starts a process for each test.
static DECLARED: Mutex<Vec<&str>> = Mutex::new(Vec::new());

/// Whether the current test must be skipped, because one of its needs is not met. The attribute `needs` calls this.
///
/// | need | meaning |
/// |---|---|
/// | `npm`, `npm:FOLDER` | the packages of `tests/clients/package.json`, or those of a large client |
/// | `python:NAME` | this package of a requirements file in `tests/clients` |
/// | `debian-python:NAME` | this module of Debian's Python |
/// | `seaweedfs` | this server of S3, from conda-forge |
/// | `grpcurl` | this client of gRPC, from conda-forge |
/// | `file:PATH` | this file |
/// | `fuse`, `namespaces` | the right to mount with FUSE, or to create user, mount and network namespaces |
/// | `time` | a long run that is not the main path of a feature |
/// | `minutes` | several minutes of the whole machine, so only `make test-all` runs it |
/// | `cores` | the whole machine, because the test measures time or creates load |
/// | any other | this program, or `libfaketime` |
pub fn unless(needs: &[&'static str]) -> bool {
    DECLARED.lock().extend(needs);
    needs.iter().find_map(|need| obstacle(need)).inspect(|reason| report(reason)).is_some()
}

/// Panics unless the current test has declared a need of this kind, such as `npm` or `python`.
pub fn assert_declared(kind: &str) {
    let is_declared = DECLARED.lock().iter().any(|need| need.contains(kind));
    assert!(is_declared, "this test uses {kind}: declare that with #[needs]");
}

fn obstacle(need: &str) -> Option<String> {
    let is_installed = match need.split_once(':').unwrap_or((need, "")) {
        ("time" | "minutes" | "cores", _) => true,
        ("fuse", _) => return disk::obstacle(),
        ("namespaces", _) => {
            let mount = ["-Urmn", "mount", "-t", "tmpfs", "probe", "/tmp"];
            let reason = "this user may not create namespaces and mount in them";
            return (!succeeds("unshare", &mount)).then(|| reason.to_owned());
        }
        ("npm", folder) => has_npm_packages(if folder.is_empty() { "node" } else { folder }),
        ("python", package) => has_python_package(package),
        ("debian-python", module) => succeeds(DEBIAN_PYTHON, &["-c", &format!("import {module}")]),
        ("seaweedfs", _) => clients(need, "seaweedfs/bin/weed").join("seaweedfs/bin/weed").exists(),
        ("grpcurl", _) => clients(need, "grpcurl/bin/grpcurl").join("grpcurl/bin/grpcurl").exists(),
        ("file", path) => Path::new(path).exists(),
        ("libfaketime", _) => faketime::library().is_some(),
        ("postgres", _) => postgres::program(need).is_ok(),
        _ => env::split_paths(&env::var_os("PATH").unwrap_or_default())
            .chain(["/usr/sbin".into()])
            .any(|folder| folder.join(need).is_file()),
    };
    (!is_installed).then(|| format!("{need} is not installed: run `make clients`"))
}

fn succeeds(program: &str, arguments: &[&str]) -> bool {
    Command::new(program).args(arguments).output().is_ok_and(|output| output.status.success())
}

fn has_npm_packages(folder: &str) -> bool {
    let list = clients("npm", "node/installed.json").join(folder).join("installed.json");
    list.metadata().is_ok_and(|list| list.len() > 0)
}

fn has_python_package(name: &str) -> bool {
    let main = clients("python", "installed.txt");
    let others = fs::read_dir(&main).into_iter().flatten().flatten().map(|entry| entry.path());
    others
        .chain([main.clone()])
        .filter_map(|folder| fs::read_to_string(folder.join("installed.txt")).ok())
        .any(|list| list.lines().any(|line| line.split(['=', '[']).next() == Some(name)))
}

/// The folder of the clients, seen from a package of tests. Installs this set if its list is absent, as with plain `cargo test`.
fn clients(set: &str, list: &str) -> PathBuf {
    let folder = PathBuf::from("../.env");
    if !folder.join(list).exists() {
        Command::new("../.ci/clients").arg(set).status().expect("tests run in a checkout");
    }
    folder
}

/// Reports that the current test, or a part of it, is skipped. The line also goes to the file that `SKIPPED_TESTS` names,
/// which `make test` prints at its end.
///
/// # Panics
///
/// If the variable `CI` is set: there, every test must run.
pub fn report(reason: &str) {
    let is_ci = env::var_os("CI").is_some_and(|value| !value.is_empty());
    assert!(!is_ci, "CI must run every test, but {reason}");
    let thread = thread::current();
    let test = thread.name().filter(|name| *name != "main").unwrap_or("chaos run");
    let line = format!("SKIPPED {test}: {reason}\n");
    // The test harness would capture `eprintln!`, and hide it because the test passes.
    io::stderr().write_all(line.as_bytes()).ok();
    if let Some(path) = env::var_os("SKIPPED_TESTS") {
        let list = File::options().create(true).append(true).open(path);
        list.and_then(|mut list| list.write_all(line.as_bytes())).expect("the list is writable");
    }
}
