//! README and `docs/`: generated lists are up to date, links are valid, and Larder accepts the command lines.

use clap::error::ErrorKind;
use larder::command::{COMMANDS, Command};
use larder::config::{Access, Effect, Kind, PARAMS, Param, Scope};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::PathBuf;

/// Environment variables without a flag.
const OTHER_VARIABLES: [&str; 7] = [
    "LARDER_AS_REDIS_SERVER",
    "LARDER_DEFAULT_BIND",
    "LARDER_DEFAULT_DIR",
    "LARDER_DEFAULT_METRICS",
    "LARDER_HEALTH_SOCKET",
    "LARDER_HISTFILE",
    "LARDER_WRITE_README",
];

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the pages for users, with their paths from the root.
fn pages() -> Vec<(String, String)> {
    let mut names = vec!["README.md".to_owned(), "benchmarks/README.md".to_owned()];
    let mut pending = vec!["docs".to_owned()];
    while let Some(directory) = pending.pop() {
        for entry in std::fs::read_dir(root().join(&directory)).expect("docs/ is there") {
            let name = format!("{directory}/{}", entry.unwrap().file_name().to_string_lossy());
            if root().join(&name).is_dir() {
                pending.push(name);
            } else if name.ends_with(".md") {
                names.push(name);
            }
        }
    }
    names.sort();
    names
        .into_iter()
        .map(|name| (std::fs::read_to_string(root().join(&name)).expect(&name), name))
        .map(|(text, name)| (name, text))
        .collect()
}

/// Fails with a list of all complaints.
fn report(complaints: &[String]) {
    assert!(complaints.is_empty(), "{} complaints:\n{}", complaints.len(), complaints.join("\n"));
}

/// Writes the part of a page between `<!-- mark -->` and `<!-- /mark -->` if `LARDER_WRITE_README` is set. Otherwise
/// compares it.
fn check_generated(page: &str, mark: &str, expected: &str) {
    let path = root().join(page);
    let text = std::fs::read_to_string(&path).expect(page);
    let (start, end) = (format!("<!-- {mark} -->\n"), format!("<!-- /{mark} -->"));
    let (before, rest) = text.split_once(start.as_str()).expect("the start mark");
    let (written, after) = rest.split_once(end.as_str()).expect("the end mark");
    if std::env::var_os("LARDER_WRITE_README").is_some() {
        std::fs::write(path, format!("{before}{start}{expected}{end}{after}")).unwrap();
        return;
    }
    let first = written.lines().zip(expected.lines()).find(|(old, new)| old != new);
    assert!(
        written == expected,
        "{page} is out of date at {first:?}: LARDER_WRITE_README=1 rewrites it"
    );
}

/// Returns a line for each group of commands: `- **String**: APPEND DECR ...`.
fn command_list() -> String {
    let mut groups: Vec<(String, Vec<&Command>)> = Vec::new();
    for command in COMMANDS {
        let group = match command.name.split_once('.') {
            Some((prefix, _)) => prefix.to_uppercase(),
            None => command.group.name().to_string(),
        };
        match groups.iter_mut().find(|(name, _)| *name == group) {
            Some((_, commands)) => commands.push(command),
            None => groups.push((group, vec![command])),
        }
    }
    let mut list = String::new();
    for (name, commands) in groups {
        let title = name[..1].to_uppercase() + &name[1..];
        write!(list, "- **{title}**:").unwrap();
        for command in commands {
            write!(list, " {}", command.name.to_uppercase()).unwrap();
        }
        list.push('\n');
    }
    list
}

#[test]
fn the_page_of_commands_lists_all() {
    check_generated("docs/commands.md", "commands", &command_list());
}

/// Returns whether a command `NAME` or a subcommand `NAME SUB` exists.
fn is_there(item: &str) -> bool {
    let (name, sub) = item.split_once(' ').unwrap_or((item, ""));
    let command = COMMANDS.iter().find(|command| command.name.eq_ignore_ascii_case(name));
    command.is_some_and(|command| {
        sub.is_empty() || command.subcommands.iter().any(|one| one.name.eq_ignore_ascii_case(sub))
    })
}

#[test]
fn what_is_not_there_yet_is_not_there() {
    let text = std::fs::read_to_string(root().join("docs/commands.md")).unwrap();
    let (_, section) = text.split_once("## Not there yet").expect("the section");
    let section = section.split("\n## ").next().unwrap();
    let cells = section.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").nth(1));
    let is_name = |letter: char| letter.is_ascii_uppercase() || letter == '_' || letter == ' ';
    let (mut complaints, mut count) = (Vec::new(), 0);
    for item in cells.flat_map(|cell| cell.trim_end_matches('|').split(',')) {
        let item = item.trim();
        if !item.is_empty() && item.chars().all(is_name) {
            count += 1;
            if is_there(item) {
                complaints.push(format!("docs/commands.md says that {item} is not there yet"));
            }
        }
    }
    report(&complaints);
    assert!(count > 5, "only {count} names were found");
    assert!(is_there("GET") && is_there("CLIENT KILL") && !is_there("CLIENT NOSUCH"));
}

fn can_change(param: &Param) -> bool {
    !matches!(param.access, Access::Fixed | Access::Protected)
}

/// Returns the row of a parameter that takes effect.
fn parameter_row(param: &Param) -> String {
    let default = match param.default {
        _ if param.help.contains("Default:") => "see meaning".to_owned(),
        "" => String::new(),
        value => format!("`{value}`"),
    };
    let scope = match param.scope {
        Scope::Node | Scope::Shared => "nodes",
        _ if param.is_of_clients() => "clients",
        Scope::Coordinator => "coordinator",
        Scope::Server => "server",
    };
    let when = if param.access == Access::Start { ", at start" } else { "" };
    let mut meaning = match param.help {
        "" => "As in Redis".to_owned(),
        help => help.trim_end_matches('.').replace('\n', ". "),
    };
    if let Kind::Choice(names) = param.kind
        && !names.iter().all(|name| param.help.contains(*name))
    {
        write!(meaning, ". One of {}", names.join(", ")).unwrap();
    }
    let meaning = meaning.replace('|', "\\|").replace("__", "\\_\\_");
    format!("| `{}` | {default} | {scope}{when} | {meaning}. |\n", param.name)
}

/// Returns the parameters that take effect, under the headings of `--help`.
fn parameter_tables() -> String {
    const NO_FLAG: &str = "Only by file or CONFIG SET";
    let larder = larder::cli::command();
    let up = larder.find_subcommand("up").expect("it has the flags of all roles");
    let mut groups: Vec<(&str, String)> = Vec::new();
    for param in PARAMS.iter().filter(|param| param.effect == Effect::Acts && can_change(param)) {
        let flag = up.get_arguments().find(|arg| arg.get_long() == Some(param.name));
        let heading = flag.and_then(|arg| arg.get_help_heading()).unwrap_or(NO_FLAG);
        match groups.iter_mut().find(|group| group.0 == heading) {
            Some(group) => group.1.push_str(&parameter_row(param)),
            None => groups.push((heading, parameter_row(param))),
        }
    }
    groups.sort_by_key(|group| group.0 == NO_FLAG);
    let links: Vec<String> =
        groups.iter().map(|group| format!("[{}](#{})", group.0, anchor(group.0))).collect();
    let mut text = format!("By subject: {}.\n\n", links.join(", "));
    for (heading, rows) in groups {
        let head = "| parameter | default | for | meaning |\n| --- | --- | --- | --- |";
        writeln!(text, "## {heading}\n\n{head}\n{rows}").unwrap();
    }
    text
}

/// Returns a table of these parameters, with a row for each reason why they have no effect.
fn by_reason(holds: impl Fn(&Param) -> bool) -> String {
    let mut groups: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for param in PARAMS.iter().filter(|param| holds(param)) {
        let why = match param.effect {
            Effect::None(why) | Effect::Refused(why) => why,
            Effect::Acts => "fixed at start",
        };
        groups.entry(why).or_default().push(match param.alias {
            "" => format!("`{}`", param.name),
            alias => format!("`{}` (`{alias}`)", param.name),
        });
    }
    let mut text = String::from("| reason | parameters |\n| --- | --- |\n");
    for (why, names) in groups {
        writeln!(text, "| {why} | {} |", names.join(", ")).unwrap();
    }
    text
}

#[test]
fn the_page_of_parameters_lists_all() {
    let page = "docs/parameters.md";
    check_generated(page, "parameters", &parameter_tables());
    let kept = by_reason(|param| matches!(param.effect, Effect::None(_)) && can_change(param));
    check_generated(page, "kept", &kept);
    let refused =
        by_reason(|param| matches!(param.effect, Effect::Refused(_)) && can_change(param));
    check_generated(page, "refused", &refused);
    check_generated(page, "shown", &by_reason(|param| !can_change(param)));
}

/// Returns the lines of a page with their numbers, and whether each is inside a fenced block.
fn lines(text: &str) -> impl Iterator<Item = (usize, bool, &str)> {
    let mut is_fenced = false;
    text.lines().enumerate().filter_map(move |(number, line)| {
        if line.trim_start().starts_with("```") {
            is_fenced = !is_fenced;
            return None;
        }
        Some((number + 1, is_fenced, line))
    })
}

/// Returns the anchor that GitHub creates for a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase();
    let kept = kept.chars().filter(|letter| letter.is_alphanumeric() || " -_".contains(*letter));
    kept.map(|letter| if letter == ' ' { '-' } else { letter }).collect()
}

fn anchors(text: &str) -> BTreeSet<String> {
    lines(text)
        .filter(|(_, is_fenced, line)| !is_fenced && line.starts_with('#'))
        .map(|(_, _, line)| anchor(line.trim_start_matches('#')))
        .collect()
}

/// Returns the targets of the links in a line: `](target)`.
fn links(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| rest.split_once(')').map(|(target, _)| target))
}

/// Returns what is wrong with a link on a page, if anything.
fn broken(page: &str, target: &str) -> Option<String> {
    let (file, wanted) = target.split_once('#').unwrap_or((target, ""));
    let path = if file.is_empty() {
        root().join(page)
    } else {
        root().join(page).parent().unwrap().join(file)
    };
    if !path.exists() {
        return Some("no such file".to_owned());
    }
    if wanted.is_empty() {
        return None;
    }
    let text = std::fs::read_to_string(&path).unwrap();
    let there = anchors(&text);
    (!there.contains(wanted)).then(|| format!("no such heading; there are {there:?}"))
}

#[test]
fn links_lead_somewhere() {
    let mut complaints = Vec::new();
    for (page, text) in pages() {
        for (number, is_fenced, line) in lines(&text) {
            let relative = links(line).filter(|target| !target.contains("://"));
            for target in relative.filter(|_| !is_fenced) {
                if let Some(why) = broken(&page, target) {
                    complaints.push(format!("{page}:{number}: {target}: {why}"));
                }
            }
        }
    }
    report(&complaints);
    assert!(broken("README.md", "docs/nowhere.md").is_some());
    assert!(broken("README.md", "docs/start.md#nowhere").is_some());
}

#[test]
fn the_architecture_names_files_that_exist() {
    let mut complaints = Vec::new();
    for (page, text) in pages().iter().filter(|(page, _)| page.starts_with("docs/architecture")) {
        let paths = text.split('`').filter(|code| code.ends_with(".rs") && !code.contains(' '));
        let is_missing =
            |path: &&str| ["src", "."].iter().all(|it| !root().join(it).join(path).exists());
        complaints
            .extend(paths.filter(is_missing).map(|path| format!("{page}: no file src/{path}")));
    }
    report(&complaints);
}

#[test]
fn every_page_is_in_the_index() {
    let readme = std::fs::read_to_string(root().join("README.md")).unwrap();
    let mut complaints = Vec::new();
    for (page, _) in pages() {
        if let Some((topic, name)) = page.strip_prefix("docs/").and_then(|it| it.split_once('/')) {
            let overview = std::fs::read_to_string(root().join(format!("docs/{topic}.md")));
            if !overview.unwrap_or_default().contains(&format!("]({topic}/{name}")) {
                complaints.push(format!("docs/{topic}.md has no link to {name}"));
            }
        } else if page.starts_with("docs/") && !readme.contains(&format!("]({page}")) {
            complaints.push(format!("README.md has no link to {page}"));
        }
    }
    report(&complaints);
}

/// Splits a command line as a shell does: with quotes, and comments after `#`.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    for letter in line.chars() {
        match (quote, letter) {
            (None, '#') if word.is_none() => break,
            (None, '"' | '\'') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (Some(end), letter) if letter == end => quote = None,
            (None, ' ') => words.extend(word.take()),
            (_, letter) => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    words
}

/// Returns the arguments of `larder` in a line, if the line runs it.
fn larder_args(line: &str) -> Option<Vec<String>> {
    let line = line.trim().trim_start_matches("$ ");
    let mut words = words(line).into_iter().peekable();
    let is_assignment = |word: &String| {
        word.split_once('=').is_some_and(|(name, _)| {
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
        })
    };
    while words.next_if(|word| word == "sudo" || is_assignment(word)).is_some() {}
    let words: Vec<String> =
        words.take_while(|word| !["|", "&", ">", ";"].contains(&&**word)).collect();
    let all: Vec<&str> = words.iter().map(String::as_str).collect();
    match all.as_slice() {
        ["larder", rest @ ..] | ["cargo", "run", "--release", "--", rest @ ..] => {
            Some(rest.iter().map(|word| (*word).to_owned()).collect())
        }
        _ => None,
    }
}

/// Returns the error for these arguments, if the command line does not accept them. A partial command line, as in a
/// sentence, may lack arguments.
fn refused(args: &[String], is_part: bool) -> Option<String> {
    // A server's file and its directives as flags are taken before clap sees the line. `server::alone` runs such lines.
    let is_server = args.first().is_some_and(|role| role == "server");
    let args = args.iter().filter(|word| *word != "\\" && !(is_server && word.ends_with(".conf")));
    let args = args.take_while(|word| !(is_server && *word == "--save"));
    let all = std::iter::once("larder".to_owned()).chain(args.cloned());
    let error = larder::cli::command().try_get_matches_from(all).err()?;
    let is_lacking = matches!(
        error.kind(),
        ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    );
    let is_help = matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
    let is_fine = is_help || (is_part && is_lacking);
    (!is_fine).then(|| error.to_string())
}

#[test]
fn command_lines_are_ones_that_larder_takes() {
    let (mut complaints, mut count) = (Vec::new(), 0);
    for (page, text) in pages() {
        for (number, is_fenced, line) in lines(&text) {
            let parts: Vec<&str> =
                if is_fenced { vec![line] } else { line.split('`').skip(1).step_by(2).collect() };
            for args in parts.into_iter().filter_map(larder_args) {
                count += 1;
                if let Some(why) = refused(&args, !is_fenced) {
                    complaints.push(format!("{page}:{number}: larder {}: {why}", args.join(" ")));
                }
            }
        }
    }
    report(&complaints);
    assert!(count > 50, "only {count} command lines were found");
    let is_refused = |line: &str| refused(&larder_args(line).unwrap(), false).is_some();
    assert!(is_refused("larder node 127.0.0.1:5000 --nosuch"));
    assert!(is_refused("LARDER_X=1 sudo larder nosuch | head"));
    assert!(!is_refused("larder client 127.0.0.1:5000 -a \"$(cat file)\" ping # comment"));
}

/// Adds the flags and variables of a command and of its subcommands.
fn add_flags(
    command: &clap::Command,
    flags: &mut BTreeSet<String>,
    variables: &mut BTreeSet<String>,
) {
    for arg in command.get_arguments() {
        flags.extend(arg.get_long().map(|name| format!("--{name}")));
        variables.extend(arg.get_env().map(|name| name.to_string_lossy().into_owned()));
    }
    command.get_subcommands().for_each(|sub| add_flags(sub, flags, variables));
}

#[test]
fn flags_and_variables_exist() {
    let (mut flags, mut variables) = (BTreeSet::new(), BTreeSet::new());
    add_flags(&larder::cli::command(), &mut flags, &mut variables);
    variables.extend(OTHER_VARIABLES.map(str::to_owned));
    // These are added by clap.
    flags.extend(["--help", "--version"].map(str::to_owned));
    let mut texts = pages();
    // These are about the flags and variables of other programs.
    texts.retain(|(page, _)| !["benchmarks/README.md", "docs/CONTRIBUTING.md"].contains(&&**page));
    let entries = |name| std::fs::read_dir(root().join(name)).expect("deploy/ is there");
    for entry in entries("deploy").chain(entries("deploy/roles")) {
        let path = entry.unwrap().path();
        if path.is_dir() {
            continue;
        }
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        texts.push((format!("deploy/{name}"), std::fs::read_to_string(&path).unwrap()));
    }
    let mut complaints = Vec::new();
    for (page, text) in texts {
        for (number, is_fenced, line) in lines(&text) {
            let is_name = |letter: char| letter.is_ascii_uppercase() || letter == '_';
            for word in line.split(|letter: char| !is_name(letter)) {
                // The start of a name, as in "the prefix `LARDER_`", is not a variable.
                if word.len() > 7 && word.starts_with("LARDER_") && !variables.contains(word) {
                    complaints.push(format!("{page}:{number}: {word} is no variable"));
                }
            }
            for code in line.split('`').skip(1).step_by(2).filter(|_| !is_fenced) {
                let flag = code.split([' ', '=']).next().unwrap_or_default();
                if flag.starts_with("--") && !flags.contains(flag) {
                    complaints.push(format!("{page}:{number}: {flag} is no flag"));
                }
            }
        }
    }
    report(&complaints);
}
