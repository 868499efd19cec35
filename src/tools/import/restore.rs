//! `larder restore`: an import of a backup, with its users and settings, or of the directories of nodes.

use super::directories::{self, Copy};
use super::input::{self, Input};
use super::loader::{Loader, counted};
use super::scratch::Scratch;
use super::wire::{items, text};
use super::{Rules, backup, conclude};
use crate::acl;
use crate::client::ClientOptions;
use crate::client::human::{bytes, duration, thousands};
use crate::client::outcome::{exit_code, remark};
use crate::client::progress::Progress;
use crate::command::lookup;
use crate::journal::Records;
use crate::logging::print_line;
use crate::persistence::backup::{BackupReader, Header, Item, is_backup};
use crate::persistence::{self, Inspected, Summary, is_snapshot};
use crate::resp::ArgsBuf;
use crate::slot::SLOTS;
use crate::stats::now_us;
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const REPORT_EVERY: Duration = Duration::from_millis(500);

/// What the command line asks for.
pub(crate) struct Request {
    pub(crate) paths: Vec<PathBuf>,
    /// `None` only checks the source.
    pub(crate) target: Option<ClientOptions>,
    pub(crate) merges: bool,
    /// Leaves the users and settings of the target as they are.
    pub(crate) keys_only: bool,
    /// Goes on although it locks its own user out, or slots are missing.
    pub(crate) is_forced: bool,
    /// Takes the files that nodes have set aside.
    pub(crate) unloaded: bool,
}

pub(crate) fn run(request: &Request) -> Result<ExitCode> {
    exit_code(restore(request).map(|()| true))
}

fn restore(request: &Request) -> Result<()> {
    let unchanged = |error: anyhow::Error| match request.target {
        Some(_) => anyhow!("{}. Nothing was restored", format!("{error:#}").trim_end_matches('.')),
        None => error,
    };
    let rules = Rules { skips_unsupported: false, merges: request.merges };
    let Some(mut input) = open_backup(&request.paths).map_err(unchanged)? else {
        let copies = directories::choose(&request.paths, request.unloaded).map_err(unchanged)?;
        list(&copies);
        if !request.unloaded && directories::has_set_aside(&request.paths) {
            remark("The nodes have set files aside, which --unloaded takes instead.");
        }
        let missing = directories::missing(&copies);
        let Some(target) = &request.target else { return check_files(copies, missing) };
        if missing > 0 && !request.is_forced {
            return Err(unchanged(anyhow!(
                "{missing} of {SLOTS} slots have no copy: add the directories of the other nodes, or --force"
            )));
        }
        let mut loader = Loader::connect(target, rules)?;
        return conclude(directories::load(copies, &mut loader), &mut loader, rules);
    };
    let Some(target) = &request.target else {
        let (header, summary, libraries) = check(&mut input)?;
        describe(&input.name, &header, &summary, &libraries);
        return Ok(());
    };
    let mut loader = Loader::connect(target, rules)?;
    if input.bytes.is_some() {
        check(&mut input).map_err(unchanged)?;
        input.rewind()?;
        // The first connection may have been idle for longer than the server's `timeout`.
        loader = Loader::connect(target, rules)?;
    }
    conclude(load(input, &mut loader, request, target), &mut loader, rules)
}

/// Opens the source if it is a backup, and returns `None` for files and directories of nodes.
fn open_backup(paths: &[PathBuf]) -> Result<Option<Input>> {
    for path in paths.iter().filter(|path| !path.is_dir()) {
        let input = input::open(path)?;
        let name = &input.name;
        if is_backup(input.head()) {
            ensure!(paths.len() == 1, "{name} is a backup, which is restored by itself");
            return Ok(Some(input));
        }
        ensure!(!input.head().is_empty(), "{name} is empty");
        ensure!(!input.has_rdb(), "{name} is a file of Redis: use `larder import`");
        ensure!(
            is_snapshot(input.head()),
            "{name} is no backup of Larder: if it is compressed, unpack it into a pipe, and give -"
        );
        ensure!(
            input.bytes.is_some() && path.as_os_str() != "-",
            "{name} is the file of a node, which cannot be read as a stream"
        );
    }
    Ok(None)
}

/// Reads a whole backup. Also returns the names of its libraries.
fn check(input: &mut Input) -> Result<(Header, Summary, Vec<String>)> {
    let (mut progress, mut shown, mut libraries) = (Progress::new(""), Instant::now(), Vec::new());
    let read = || {
        let (mut reader, header) = BackupReader::open(&mut input.reader)?;
        loop {
            match reader.next()? {
                Item::Records(block) => Records(block).try_for_each(|record| record.map(drop))?,
                Item::Library(notice) => libraries.push(notice.name),
                Item::End(summary) => return anyhow::Ok((header, summary, libraries)),
            }
            if shown.elapsed() >= REPORT_EVERY {
                shown = Instant::now();
                progress.show_status(input.bytes.map(|total| (reader.offset, total)), "checked");
            }
        }
    };
    read().with_context(|| format!("cannot read {}", input.name))
}

fn moment(unix_ms: u64) -> String {
    let time = chrono::DateTime::from_timestamp(unix_ms as i64 / 1000, 0).unwrap_or_default();
    format!(
        "{} UTC, {} ago",
        time.naive_utc(),
        duration((now_us() / 1000).saturating_sub(unix_ms) / 1000)
    )
}

fn describe(name: &str, header: &Header, summary: &Summary, libraries: &[String]) {
    let users = acl::by_name(&header.users).unwrap_or_default();
    let users = users.keys().map(|name| String::from_utf8_lossy(name).into_owned()).collect();
    let settings = header.settings.iter().map(|(name, value)| format!("{name} {value}")).collect();
    print_line(&format!("{name} is a whole backup."));
    print_line(&format!("  time       {}", moment(summary.unix_ms)));
    print_line(&format!("  keys       {}", thousands(summary.keys)));
    for (title, all) in
        [("libraries", libraries.to_vec()), ("users", users), ("settings", settings)]
    {
        let text = if all.is_empty() { "none".to_owned() } else { all.join(", ") };
        print_line(&format!("  {title:11}{}", text.replace(char::is_control, "?")));
    }
}

fn list(copies: &[Copy]) {
    let size = |file: &Inspected| file.path.metadata().map_or(0, |about| about.len());
    for Copy { file, slots, .. } in copies {
        let used = match slots.len() {
            0 => "not used".to_owned(),
            SLOTS => "all its keys".to_owned(),
            count => counted(count as u64, "slot"),
        };
        let (name, time) = (file.path.display(), moment(file.summary.unix_ms));
        print_line(&format!("{name} ({}): {used}; {time}", bytes(size(file))));
    }
    let largest = |is_used: bool| {
        let files = copies.iter().filter(|copy| copy.slots.is_empty() != is_used);
        files.map(|copy| size(&copy.file)).max().unwrap_or(0)
    };
    if largest(false) > 2 * largest(true) {
        remark(
            "Older files are much larger. If the nodes have started empty since, name those files instead.",
        );
    }
}

fn check_files(copies: Vec<Copy>, missing: usize) -> Result<()> {
    for copy in copies.iter().filter(|copy| !copy.slots.is_empty()) {
        persistence::verify(&copy.file)?;
    }
    ensure!(
        missing == 0,
        "{missing} of {SLOTS} slots have no copy: add the directories of the other nodes"
    );
    print_line("These files are whole.");
    Ok(())
}

fn load(
    mut input: Input,
    loader: &mut Loader,
    request: &Request,
    login: &ClientOptions,
) -> Result<()> {
    let cannot_read = || format!("cannot restore {}", input.name);
    let (reader, mut header) = BackupReader::open(&mut input.reader).with_context(cannot_read)?;
    if request.keys_only {
        (header.users, header.settings) = Default::default();
    }
    let own = login.user.as_deref().unwrap_or("default");
    let default = loader.target.ask(&[b"ACL", b"GETUSER", b"default"])?;
    let is_open = items(&default)
        .get(1)
        .is_some_and(|flags| items(flags).iter().any(|it| text(it) == "nopass"));
    if let Some(why) = lockout(&header.users, (own, login), is_open)? {
        let text = format!("after this restore, {why}");
        ensure!(
            request.is_forced,
            "{text}. Add --keys-only to keep the users and settings of the target, or --force"
        );
        remark(&text);
    }
    let mut settings = header.settings.len();
    // The slots of keys may depend on them.
    for (name, value) in &header.settings {
        let reply = loader.target.ask(&[b"CONFIG", b"SET", name.as_bytes(), value.as_bytes()])?;
        let error = text(&reply);
        if reply.is_error() && error.contains("it needs a cluster") {
            remark(&format!("{name} is not restored, as the target is no cluster."));
            settings -= 1;
        } else if reply.is_error() {
            bail!("cannot set {name}: {error}. --keys-only leaves the settings out");
        }
    }
    let summary = backup::load((reader, &header), input.bytes, loader).with_context(cannot_read)?;
    loader.target.end()?;
    let users = acl::by_name(&header.users).map_err(|error| anyhow!("{}", error.text()))?;
    // Its own rights are needed until the end.
    let (last, first): (Vec<_>, Vec<_>) =
        users.iter().partition(|(name, _)| name[..] == *own.as_bytes());
    for (name, line) in first.into_iter().chain(last) {
        let rules =
            acl::parse_line(line).map_err(|error| anyhow!("{}", error.text()))?.1.describe();
        let mut words: Vec<&[u8]> = vec![b"ACL", b"SETUSER", name, b"reset"];
        words.extend(rules.iter().map(Vec::as_slice));
        let reply = loader.target.ask(&words)?;
        ensure!(
            !reply.is_error(),
            "the keys are restored, but not the user {}: {}",
            name.escape_ascii(),
            text(&reply)
        );
    }
    let [users, settings] = [(users.len(), "user"), (settings, "setting")]
        .map(|(count, noun)| counted(count as u64, noun));
    let has_more = !header.users.is_empty() || !header.settings.is_empty();
    if has_more && !loader.target.has_slots {
        remark(
            "A node on its own keeps users and settings until it stops: put them into its files, as CONFIG REWRITE and ACL SAVE do.",
        );
    }
    let (keys, time) = (counted(summary.keys, "key"), moment(summary.unix_ms));
    loader.farewell = Some(format!("Restored {keys}, {users} and {settings} as of {time}."));
    Ok(())
}

/// Returns how these users would keep the own one from changing them again, or let anybody in. `is_open`: the target
/// does that already.
fn lockout(
    users: &str,
    (own, login): (&str, &ClientOptions),
    is_open: bool,
) -> Result<Option<String>> {
    let server = Scratch::default().server;
    server
        .install_users(users)
        .map_err(|error| anyhow!("its users are invalid: {}", error.text()))?;
    let of_redis_cli = || std::env::var_os("REDISCLI_AUTH").map(OsStringExt::into_vec);
    let password =
        login.password.clone().map(String::into_bytes).or_else(of_redis_cli).unwrap_or_default();
    let is_defined =
        |name: &str| server.users.find(name.as_bytes()).is_some_and(|it| it.is_defined());
    let takes_any = is_defined("default")
        && server.verify(b"default", &fastrand::u128(..).to_le_bytes()).is_some();
    if takes_any && !is_open && !password.is_empty() {
        return Ok(Some("the user default would need no password".to_owned()));
    }
    if !is_defined(own) {
        return Ok(None);
    }
    let setuser = lookup(ArgsBuf::build(&[b"ACL", b"SETUSER", b"name"]).args()).ok();
    Ok(match server.verify(own.as_bytes(), &password) {
        None => Some(format!(
            "the user {own} could not log in as it does now: the backup has it turned off, or with another password"
        )),
        Some(user) if setuser.is_some_and(|it| !user.may_run(it.id)) => {
            Some(format!("the user {own} could no longer change users"))
        }
        Some(_) => None,
    })
}
