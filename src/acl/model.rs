//! What must hold for any rules, for the fuzzer and for generated ones.

use super::permissions::Permissions;
use super::rules::{Dialect, Rules, has_space};
use super::text::{line_of, lines_of, parse_line, text_of};
use crate::resp::ArgsBuf;
use crate::spec::Entry;

/// Takes bytes as an ACL file, and their lines as the arguments of ACL SETUSER.
///
/// # Panics
/// What is accepted does not read back the same, or the shortcut for a command disagrees with its check.
#[cfg_attr(not(fuzzing), allow(unreachable_pub, reason = "only the fuzzer's build exports it"))]
pub fn check_acl_rules(bytes: &[u8], commands: &[Entry]) {
    let load = |text: &str, all| text_of(&lines_of("file", text)?, commands, all);
    if let Ok(text) = load(&String::from_utf8_lossy(bytes), false) {
        assert_eq!(load(&text, true), Ok(text));
    }
    let words: Vec<&[u8]> = bytes.split(|&byte| byte == b'\n').collect();
    let mut rules = Rules::default();
    for word in &words[1..] {
        rules
            .apply(&[word.to_vec()], Dialect { commands: Some(commands), all_channels: false })
            .ok();
    }
    let name = if has_space(words[0]) { b"name" } else { words[0] };
    let line = line_of(name, &rules);
    assert_eq!(parse_line(&line), Ok((name.to_vec(), rules.clone())));
    assert_eq!(load(&line, true), Ok(line + "\n"));
    let (permissions, request) = (Permissions::new(&rules, commands), ArgsBuf::build(&words));
    for entry in commands.iter().filter(|entry| entry.spec.accepts(words.len())) {
        let checked = permissions.check(entry, request.args());
        assert!(checked.is_ok() || !permissions.always_allow(entry), "{}", entry.full_name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_rules_read_back_the_same() {
        let pieces = "user a ,\n,\n,\n(,\n(~, ,),)\n,\n~,\n%R~,\n%W~,\n&, &,*,*\n,a,\",',\\,#,\n>,\u{a0},é,\r,\0,\
            \n+@all\n,\n-@read\n,\n+get\n,\n-get\n,\n+select|,\n+config\n,\n-config|set\n, +get,\non\n,\nreset\n";
        let pieces: Vec<&[u8]> =
            pieces.split(',').map(str::as_bytes).chain([&b"\xff"[..]]).collect();
        let mut random = fastrand::Rng::with_seed(7);
        for round in 0..5_000 {
            let text: Vec<_> =
                (0..round % 30).map(|_| pieces[random.usize(..pieces.len())]).collect();
            check_acl_rules(&text.concat(), crate::command::entries());
        }
    }
}
