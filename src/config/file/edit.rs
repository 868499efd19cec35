//! Changes directives in the text of a file, and keeps every other byte.

use super::syntax::{lines, parse};
use std::collections::BTreeMap;

/// Replaces all lines of some directives. The new ones take the place of the last old one, or go to the end if an
/// `include` could override them there.
pub(super) fn replaced(text: &[u8], new: BTreeMap<&str, Vec<String>>) -> Vec<u8> {
    let has_crlf = lines(text).next().is_some_and(|line| line.ends_with(b"\r\n"));
    let end = if has_crlf { "\r\n" } else { "\n" };
    let name_of = |line: &[u8]| parse(line).ok().flatten().unwrap_or_default().0;
    let names: Vec<String> = lines(text).map(name_of).collect();
    let last = |name: &str| names.iter().rposition(|other| other == name);
    let kept = lines(text).zip(&names).map(|(line, name)| match new.contains_key(name.as_str()) {
        true => Vec::new(),
        false => line.to_vec(),
    });
    let (mut kept, mut appended) = (kept.collect::<Vec<_>>(), Vec::new());
    for (name, lines) in &new {
        let place = match last(name) {
            Some(at) if Some(at) > last("include") => &mut kept[at],
            _ => &mut appended,
        };
        place.extend(lines.iter().flat_map(|line| line.bytes().chain(end.bytes())));
    }
    let mut kept = kept.concat();
    if !appended.is_empty() && kept.last().is_some_and(|&last| last != b'\n') {
        kept.extend(end.bytes());
    }
    [kept, appended].concat()
}

/// Checks that a value which is written into any text reads back, and that the other lines keep their meaning.
#[cfg(any(test, fuzzing))]
#[cfg_attr(not(fuzzing), allow(unreachable_pub))]
pub fn fuzz(text: &[u8], value: &str) {
    const NAME: &str = "requirepass";
    let split = |text: &[u8]| -> (Vec<_>, Vec<_>) {
        let parsed = lines(text).filter_map(|line| parse(line).transpose());
        parsed.partition(|line| line.as_ref().is_ok_and(|(name, _)| name == NAME))
    };
    let new = [(NAME, vec![super::syntax::line_of(NAME, value)])];
    let (written, others) = split(&replaced(text, new.into()));
    assert_eq!(written, [Ok((NAME.to_owned(), vec![value.as_bytes().to_vec()]))]);
    assert_eq!(others, split(text).1);
}

#[cfg(test)]
mod tests {
    #[test]
    fn any_value_reads_back_from_any_text() {
        let pieces: Vec<_> =
            "requirepass |include |a| |\"|'|\\|#|\n|\r|\0|é|\u{feff}|\u{a0}".split('|').collect();
        let mut random = fastrand::Rng::with_seed(1);
        let mut text = |most: usize| -> String {
            (0..random.usize(..most)).map(|_| pieces[random.usize(..pieces.len())]).collect()
        };
        for _ in 0..5000 {
            super::fuzz(text(30).as_bytes(), &text(5));
        }
    }
}
