//! Compiles the Lua 5.1 of the `lua-src` crate with the changes in `vm/`.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use diffy::patch_set::{FileOperation, ParseOptions, PatchSet};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    if let Some(directory) = env::args_os().nth(1) {
        lua_src::Build::new().out_dir(directory).try_build(lua_src::Lua51)?;
        return Ok(());
    }
    println!("cargo::rerun-if-changed=vm");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR")?);
    for entry in fs::read_dir(find_sources(&out.join("probe"))?)? {
        let entry = entry?;
        fs::write(out.join(entry.file_name()), fs::read(entry.path())?)?;
    }
    apply_patch(include_str!("vm/lua.patch"), &out)?;
    cc::Build::new()
        .file("vm/all.c")
        .include(&out)
        .opt_level(env::var("OPT_LEVEL")?.parse().unwrap_or(2).min(2))
        .debug(false)
        .warnings(false)
        // These flags make arithmetic identical on every processor. Lua's overflow checks also need `-fwrapv`
        // (CVE-2025-46817).
        .flags(["-ffp-contract=off", "-fwrapv", "-fsigned-char"])
        .try_compile("sunstar_lua_vm")?;
    Ok(())
}

/// Locates the C sources of `lua-src`, which does not expose their path. A child process builds it with only the
/// preprocessor, whose output begins with the path of its input.
fn find_sources(probe: &Path) -> Result<PathBuf> {
    let flags = env::var("CFLAGS").unwrap_or_default() + " -E";
    if !Command::new(env::current_exe()?).arg(probe).env("CFLAGS", flags).status()?.success() {
        return Err("cannot preprocess Lua: is a C compiler installed?".into());
    }
    let mut files = fs::read_dir(probe.join("lib"))?.flatten().map(|entry| entry.path());
    let output = files.find(|path| path.extension().is_some_and(|extension| extension == "o"));
    let text = fs::read_to_string(output.ok_or("the preprocessor wrote nothing")?)?;
    fs::remove_dir_all(probe)?;
    let directory = text.split('"').nth(1).and_then(|source| Path::new(source).parent());
    Ok(directory.ok_or("the preprocessor wrote no line marker")?.to_owned())
}

/// Does what `patch -p1` does in `directory`. A hunk whose context does not match is an error.
fn apply_patch(diff: &str, directory: &Path) -> Result<()> {
    for patch in PatchSet::parse(diff, ParseOptions::unidiff()) {
        let patch = patch?;
        let (FileOperation::Modify { modified: name, .. }, Some(hunks)) =
            (patch.operation().strip_prefix(1), patch.patch().as_text())
        else {
            return Err("lua.patch may only modify text files".into());
        };
        let file = directory.join(&*name);
        let text = diffy::apply(&fs::read_to_string(&file)?, hunks);
        fs::write(file, text.map_err(|error| format!("lua.patch, {name}: {error}"))?)?;
    }
    Ok(())
}
