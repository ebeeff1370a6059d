//! Tells `IS_DEVELOPMENT_BUILD` in `src/lib.rs` the profile of the build.

fn main() -> Result<(), std::env::VarError> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=BUILD_PROFILE={}", std::env::var("PROFILE")?);
    Ok(())
}
