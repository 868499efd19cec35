//! Man pages and completions.

use super::assert_refused;
use crate::tools::run;
use crate::util::larder;
use std::path::Path;
use std::process::Command;

fn assert_pages(directory: &Path, name: &str, command: &clap::Command) {
    let page = std::fs::read_to_string(directory.join(format!("{name}.1"))).expect(name);
    let page = page.replace("\\-", "-");
    let shown = command.get_arguments().filter(|arg| !arg.is_hide_set());
    for flag in shown.filter_map(clap::Arg::get_long) {
        assert!(page.contains(&format!("--{flag}")), "{name} lacks --{flag}");
    }
    for inner in command.get_subcommands() {
        assert_pages(directory, &format!("{name}-{}", inner.get_name()), inner);
    }
}

#[test]
fn each_command_has_a_page_with_all_its_flags() {
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join("man/man1");
    let output = run(larder(&["generate", "man"]).arg(&directory), b"");
    assert_eq!(output.code, Some(0), "{output:?}");
    assert_pages(&directory, "larder", &larder::cli::command());
    let file = directory.join("larder.1");
    assert_refused(&["generate", "man", file.to_str().unwrap()], 1, &["cannot write", "larder.1"]);
}

#[test]
fn shells_complete_flags() {
    let script = r#"source <("$0" generate completions bash)
        COMP_WORDS=(larder node --maxmemory-po) COMP_CWORD=2
        _larder larder --maxmemory-po node; echo "${COMPREPLY[@]}""#;
    let output = run(Command::new("bash").args(["-c", script, env!("CARGO_BIN_EXE_larder")]), b"");
    assert_eq!(output.out.trim(), "--maxmemory-policy", "{output:?}");
    for shell in ["zsh", "fish"] {
        let output = run(&mut larder(&["generate", "completions", shell]), b"");
        assert!(output.out.contains("maxmemory-policy"), "{output:?}");
    }
    assert_refused(&["generate", "completions", "csh"], 2, &["bash"]);
}
