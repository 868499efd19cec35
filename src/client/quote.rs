//! Splits a typed line into arguments, by the quoting rules of redis-cli.

/// Returns the arguments of a line: plain words, `"..."` with the escapes ` \r \t \a \b \xHH \" \\`, and `'...'` with
/// only the escape `\'`. Returns `None` if a quote is not closed, or is closed in the middle of a word: guessing could
/// write a wrong value.
pub(crate) fn split(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii();
    while !rest.is_empty() {
        let (word, after) = take_word(rest)?;
        words.push(word);
        rest = after.trim_ascii_start();
    }
    Some(words)
}

/// Returns the commands in what was typed or pasted: one for each line, except that a quote may go on in the next. If
/// one is never closed, all that follows is one invalid command.
pub(super) fn commands(text: &str) -> Vec<&str> {
    let (mut commands, mut start) = (Vec::new(), 0);
    for (end, _) in text.match_indices(['\n', '\r']) {
        if split(&text.as_bytes()[start..end]).is_some() {
            commands.push(&text[start..end]);
            start = end + 1;
        }
    }
    commands.push(&text[start..]);
    commands.into_iter().map(str::trim).filter(|line| !line.is_empty()).collect()
}

/// Returns the first word and the rest of the line.
fn take_word(line: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut word = Vec::new();
    let mut at = 0;
    while let Some(&byte) = line.get(at) {
        match byte {
            b'"' | b'\'' => {
                at = take_quoted(line, at, &mut word)?;
                // As in redis-cli, a closing quote must end the word.
                match line.get(at) {
                    Some(next) if !next.is_ascii_whitespace() => return None,
                    _ => break,
                }
            }
            byte if byte.is_ascii_whitespace() => break,
            byte => {
                word.push(byte);
                at += 1;
            }
        }
    }
    Some((word, &line[at..]))
}

/// Reads the quoted text that opens at `at` into `word`. Returns the position after the closing quote.
fn take_quoted(line: &[u8], mut at: usize, word: &mut Vec<u8>) -> Option<usize> {
    let quote = *line.get(at)?;
    at += 1;
    loop {
        match *line.get(at)? {
            byte if byte == quote => return Some(at + 1),
            b'\\' if quote == b'"' => {
                let (byte, length) = unescape(&line[at + 1..])?;
                word.push(byte);
                at += 1 + length;
            }
            b'\\' if line.get(at + 1) == Some(&b'\'') => {
                word.push(b'\'');
                at += 2;
            }
            byte => {
                word.push(byte);
                at += 1;
            }
        }
    }
}

/// Returns the byte for an escape, and the length of the escape. `after` is the text after the backslash.
fn unescape(after: &[u8]) -> Option<(u8, usize)> {
    if let [b'x', high, low, ..] = after
        && let (Some(high), Some(low)) = (hex_digit(*high), hex_digit(*low))
    {
        return Some((high << 4 | low, 3));
    }
    let byte = match *after.first()? {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'a' => 0x07,
        b'b' => 0x08,
        other => other,
    };
    Some((byte, 1))
}

fn hex_digit(byte: u8) -> Option<u8> {
    char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<Vec<u8>> {
        split(line.as_bytes()).unwrap()
    }

    #[test]
    fn plain_words() {
        assert_eq!(words("  set  a\tb \r\n"), [b"set".to_vec(), b"a".to_vec(), b"b".to_vec()]);
        assert!(words("   ").is_empty());
        assert!(words("").is_empty());
    }

    #[test]
    fn double_quotes_with_escapes() {
        assert_eq!(words(r#""a b\n\r\t\x00\xFf\"\\\q""#), [b"a b\n\r\t\x00\xff\"\\q".to_vec()]);
        assert_eq!(words(r#""\xzz""#), [b"xzz".to_vec()], "not hexadecimal: the letter itself");
        assert_eq!(words(r#"set k """#)[2], b"");
        assert_eq!(words(r#"pre"fix""#), [b"prefix".to_vec()]);
    }

    #[test]
    fn single_quotes() {
        assert_eq!(words(r"'a \n b'"), [br"a \n b".to_vec()]);
        assert_eq!(words(r"'it\'s'"), [b"it's".to_vec()]);
        assert_eq!(words(r"''"), [b"".to_vec()]);
    }

    #[test]
    fn unbalanced_quotes() {
        for line in ["\"a", "'a", "\"a\\", "\"a\"b", "'a'b", "get \""] {
            assert_eq!(split(line.as_bytes()), None, "{line}");
        }
    }

    #[test]
    fn any_bytes() {
        assert_eq!(split(b"a \xff\x80"), Some(vec![b"a".to_vec(), b"\xff\x80".to_vec()]));
    }
}
