//! `larder generate`: man pages and shell completions, made from the definition of the command line.

use anyhow::{Context, Result, bail};
use clap::{Arg, ArgMatches, Command, value_parser};
use clap_complete::Shell;
use clap_mangen::Man;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

pub(super) fn command() -> Command {
    let man = Command::new("man").about("Write a man page for each command").arg(
        Arg::new("directory")
            .value_name("DIR")
            .required(true)
            .value_parser(value_parser!(PathBuf))
            .help("Directory for the pages; it is created if necessary"),
    );
    let completions = Command::new("completions").about("Print the completions for a shell").arg(
        Arg::new("shell")
            .value_name("SHELL")
            .required(true)
            .value_parser(value_parser!(Shell))
            .help("The shell"),
    );
    Command::new("generate")
        .about("Make man pages or shell completions")
        .after_help(
            "Examples:\n  larder generate man ~/.local/share/man/man1\n  source <(larder generate completions bash)",
        )
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([man, completions])
}

/// Describes `larder`, the whole command line.
pub(super) fn run(larder: Command, matches: &ArgMatches) -> Result<ExitCode> {
    let mut larder = larder.disable_help_subcommand(true);
    match matches.subcommand() {
        Some(("man", matches)) => {
            let directory = matches.get_one::<PathBuf>("directory").context("no directory")?;
            larder.build();
            std::fs::create_dir_all(directory)
                .and_then(|()| write_pages(&larder, directory))
                .with_context(|| format!("cannot write man pages to {}", directory.display()))?;
        }
        Some(("completions", matches)) => {
            let shell = *matches.get_one::<Shell>("shell").context("no shell")?;
            // The generator panics if it cannot write.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut larder, "larder", &mut script);
            if let Err(error) = std::io::stdout().write_all(&script)
                && error.kind() != ErrorKind::BrokenPipe
            {
                return Err(error).context("cannot write to standard output");
            }
        }
        _ => bail!("no command"),
    }
    Ok(ExitCode::SUCCESS)
}

fn write_pages(command: &Command, directory: &Path) -> std::io::Result<()> {
    let page = Man::new(command.clone()).source(concat!("Larder ", env!("CARGO_PKG_VERSION")));
    page.generate_to(directory)?;
    command.get_subcommands().try_for_each(|inner| write_pages(inner, directory))
}
