//! Finds the commit for `--version`, and builds Lua's table of strings so that it hashes every byte.
//!
//! Lua 5.1 hashes at most 32 bytes of a string. Documents that differ only in an id then collide, and a script that
//! reads many takes quadratic time. The object built here is linked in place of the one in mlua's archive.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The distance between hashed bytes in `luaS_newlstr`.
const SAMPLED: &str = "step = (l>>5)+1;";
const WHOLE: &str = "step = 1;";
/// Lua's interface does not tell a C function how many results its caller takes. This file sees Lua's own types.
const WANTED_RESULTS: &str =
    "int larder_wanted_results(lua_State *L) { return L->ci->nresults; }\n";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let commit = commit().filter(|it| it.len() >= 8).unwrap_or_else(|| "unknown commit".to_owned());
    let short = if commit.contains(' ') { &commit } else { &commit[..8] };
    println!("cargo::rustc-env=RELEASE={} ({short})", env::var("CARGO_PKG_VERSION")?);
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let source = preprocessed(&out.join("lua"))?;
    if source.matches(SAMPLED).count() != 1 {
        return Err(format!("Lua's lstring.c has changed: expected `{SAMPLED}` once").into());
    }
    let adjusted = out.join("lstring.i");
    fs::write(&adjusted, source.replace(SAMPLED, WHOLE) + WANTED_RESULTS)?;
    cc::Build::new()
        .file(adjusted)
        .warnings(false)
        .link_lib_modifier("+whole-archive")
        .try_compile("lua_strings")?;
    Ok(())
}

/// Returns the commit of the source: as the builder gives it, of a package of Cargo, or of the checkout.
fn commit() -> Option<String> {
    println!("cargo::rerun-if-env-changed=SOURCE_COMMIT");
    if let Some(given) = env::var("SOURCE_COMMIT").ok().filter(|it| it.is_ascii() && !it.is_empty())
    {
        return Some(given);
    }
    // If a debug build named its commit, each commit would compile Larder and its tests again.
    if env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        return Some("debug build".to_owned());
    }
    if let Ok(about) = fs::read_to_string(".cargo_vcs_info.json") {
        return about.split('"').skip_while(|word| *word != "sha1").nth(2).map(str::to_owned);
    }
    let git = |args: &[&str]| {
        // Otherwise git would describe any repository that the source was unpacked in.
        let output = Command::new("git").arg("--git-dir=.git").args(args).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|it| Path::new(it).exists());
    log.inspect(|log| println!("cargo::rerun-if-changed={log}"));
    git(&["rev-parse", "HEAD"])
}

/// Returns `lstring.c` with its headers. lua-src does not tell where its sources are, so the compiler keeps a copy.
#[allow(unsafe_code, reason = "lua-src takes compiler flags only from the environment")]
fn preprocessed(out: &Path) -> Result<String, Box<dyn Error>> {
    let flags = env::var("CFLAGS").unwrap_or_default();
    // SAFETY: no other thread has been started.
    unsafe { env::set_var("CFLAGS", format!("{flags} -save-temps=obj")) };
    let lua = lua_src::Build::new().out_dir(out).opt_level("0").try_build(lua_src::Lua51)?;
    for entry in fs::read_dir(lua.lib_dir())? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with("lstring.i") {
            return Ok(fs::read_to_string(path)?);
        }
    }
    Err("the C compiler has ignored -save-temps=obj: set CC to gcc or clang".into())
}
