//! Parsing and formatting of parameter values, in the syntax of Redis.

use super::param::Kind;
use crate::resp::parse_int;
use crate::store::Classes;
use crate::store::usage::Separator;

/// Parses a number of bytes: `100`, `1k` = 1000, `1kb` = 1024, likewise `m`, `mb`, `g`, `gb`, in any case. Also accepts
/// the output of [`format_size`], such as `1.5gb`, and `512Mi`, `512MiB`, `512 MB` and `1tb`, which Redis does not.
pub(crate) fn parse_size(text: &str) -> Option<u64> {
    let (digits, unit) = split_size(text);
    let unit = match unit.trim_start() {
        "ki" | "kib" => 1 << 10,
        "mi" | "mib" => 1 << 20,
        "gi" | "gib" => 1 << 30,
        "t" => 1_000_000_000_000,
        "ti" | "tib" | "tb" => 1 << 40,
        unit => redis_unit(unit)?,
    };
    let Some((whole, part)) = digits.split_once('.') else {
        return digits.parse::<u64>().ok()?.checked_mul(unit);
    };
    let is_number = [whole, part].iter().all(|digits| {
        (1..=15).contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_digit())
    });
    let bytes = digits.parse::<f64>().ok().filter(|_| is_number && unit > 1)? * unit as f64;
    (bytes < 2f64.powi(63)).then_some(bytes.round() as u64)
}

/// Formats a size in the largest unit that gives at least 1: `256mb`, `1.5gb`.
pub(crate) fn format_size(bytes: u64) -> String {
    for (unit, name) in [(1u64 << 30, "gb"), (1 << 20, "mb"), (1 << 10, "kb")] {
        if bytes >= unit {
            return if bytes.is_multiple_of(unit) {
                format!("{}{name}", bytes / unit)
            } else {
                format!("{:.1}{name}", bytes as f64 / unit as f64)
            };
        }
    }
    format!("{bytes}b")
}

/// Parses an integer parameter.
fn parse_number(text: &str) -> Option<i64> {
    parse_int(text.as_bytes())
}

/// The value of a parameter.
pub(super) enum Value {
    /// A number, size, boolean (0 or 1) or choice (its index).
    Number(u64),
    /// Any other value, as shown by CONFIG GET.
    Text(String),
}

/// Parses the value of a parameter of this kind. Errors have the wording of Redis.
pub(super) fn parse(kind: &Kind, text: &str) -> Result<Value, String> {
    let number = match kind {
        Kind::Bool => match text.to_ascii_lowercase().as_str() {
            "yes" => Ok(1),
            "no" => Ok(0),
            _ => Err("argument must be 'yes' or 'no'".to_owned()),
        },
        Kind::Choice(names) => match names.iter().position(|n| n.eq_ignore_ascii_case(text)) {
            Some(index) => Ok(index as u64),
            None => Err(format!("argument(s) must be one of the following: {}", names.join(", "))),
        },
        Kind::Size { min, max } => {
            let value = parse_whole_size(text).ok_or("argument must be a memory value")?;
            if value < *min || value > *max {
                return Err(format!("argument must be between {min} and {max} inclusive"));
            }
            Ok(value)
        }
        Kind::SizeOrPercent => size_or_percent(text),
        Kind::Number { min, max } => {
            let value = parse_number(text).ok_or("argument couldn't be parsed into an integer")?;
            if value < *min || value > *max {
                return Err(format!("argument must be between {min} and {max} inclusive"));
            }
            Ok(value as u64)
        }
        Kind::Events => Classes::parse(text).map(Classes::bits).ok_or_else(|| {
            "Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.".to_owned()
        }),
        Kind::Separator if !(1..=Separator::MAX).contains(&text.len()) => {
            return Err(format!("argument must be a text of 1 to {} bytes", Separator::MAX));
        }
        Kind::Form(normal) => return normal(text).map(Value::Text),
        Kind::OutputLimits => return output_limits("", text).map(Value::Text),
        Kind::Separator | Kind::Text | Kind::Secret => return Ok(Value::Text(text.to_owned())),
    };
    number.map(Value::Number)
}

/// Parses a size as Redis does: only whole numbers, and too large ones saturate.
fn parse_whole_size(text: &str) -> Option<u64> {
    let (digits, unit) = split_size(text);
    let unit = redis_unit(&unit)?;
    let is_whole = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_whole.then(|| digits.parse().map_or(u64::MAX, |count: u64| count.saturating_mul(unit)))
}

/// Parses a number of bytes, or a percentage, which is returned as a negative number.
fn size_or_percent(text: &str) -> Result<u64, String> {
    let wrong = || "argument must be a memory or percent value".to_owned();
    let Some(percent) = text.strip_suffix('%') else {
        return parse_whole_size(text).map(|size| size.min(i64::MAX as u64)).ok_or_else(wrong);
    };
    match percent.parse::<u64>() {
        Ok(percent @ ..=100) => Ok((percent as i64).wrapping_neg() as u64),
        Ok(_) => Err("percentage argument must be less or equal to 100".to_owned()),
        Err(_) => Err(wrong()),
    }
}

/// Splits a size into its digits, and its unit in lower case.
fn split_size(text: &str) -> (&str, String) {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    (&text[..end], text[end..].to_ascii_lowercase())
}

/// Returns the bytes of a unit that Redis knows.
fn redis_unit(unit: &str) -> Option<u64> {
    Some(match unit {
        "" | "b" => 1,
        "k" => 1000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    })
}

/// Returns the words of a list, in lower case.
fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_ascii_lowercase).collect()
}

/// Normalizes `hz`, which Redis clamps to its bounds.
pub(super) fn hz(text: &str) -> Result<String, String> {
    match parse(&Kind::Number { min: 0, max: i32::MAX.into() }, text)? {
        Value::Number(hz) => Ok(hz.clamp(1, 500).to_string()),
        Value::Text(text) => Ok(text),
    }
}

/// Normalizes `repl-backlog-size`, which is at least 16 KB, as in Redis.
pub(super) fn backlog_size(text: &str) -> Result<String, String> {
    match parse(&Kind::Size { min: 1, max: i64::MAX as u64 }, text)? {
        Value::Number(bytes) => Ok(bytes.max(16 << 10).to_string()),
        Value::Text(text) => Ok(text),
    }
}

/// Normalizes `maxdisk`. A very small one is most likely a size without its unit.
pub(super) fn disk_size(text: &str) -> Result<String, String> {
    match parse_size(text).ok_or("argument must be a size, such as 100gb")? {
        1..16_000_000 => Err("argument must be 0, or at least 16mb".to_owned()),
        bytes if bytes > 64 << 40 => Err("argument must be at most 64tb".to_owned()),
        bytes => Ok(bytes.to_string()),
    }
}

/// Checks the permissions of a file.
pub(super) fn octal(text: &str) -> Result<String, String> {
    match u32::from_str_radix(text, 8) {
        Ok(mode @ ..=0o777) => Ok(format!("{mode:o}")),
        _ => Err("argument must be an octal number from 0 to 777".to_owned()),
    }
}

/// Checks the percentiles that INFO shows.
pub(super) fn percentiles(text: &str) -> Result<String, String> {
    const NAME: &str = "latency-tracking-info-percentiles";
    let mut found = Vec::new();
    for word in text.split_whitespace() {
        match word.parse::<f64>() {
            Ok(percent @ 0.0..=100.0) => found.push(percent.to_string()),
            Ok(percent) if !percent.is_nan() => {
                return Err(format!("{NAME} parameters should sit between [0.0,100.0]"));
            }
            _ => return Err(format!("Invalid {NAME} parameters")),
        }
    }
    Ok(found.join(" "))
}

/// Checks `save`: alternating seconds and changes.
pub(super) fn save_rules(text: &str) -> Result<String, String> {
    let invalid = || "Invalid save parameters".to_owned();
    let words = words(text);
    let (rules, []) = words.as_chunks::<2>() else { return Err(invalid()) };
    for [seconds, changes] in rules {
        match (seconds.parse::<i64>(), changes.parse::<i32>()) {
            (Ok(1..), Ok(0..)) => {}
            _ => return Err(invalid()),
        }
    }
    Ok(words.join(" "))
}

/// Checks `oom-score-adj-values`: three numbers.
pub(super) fn oom_score_values(text: &str) -> Result<String, String> {
    let words = words(text);
    if words.len() != 3 {
        return Err("wrong number of arguments".to_owned());
    }
    if words.iter().any(|word| !matches!(word.parse::<i32>(), Ok(-2000..=2000))) {
        let text = "Invalid oom-score-adj-values, elements must be between -2000 and 2000.";
        return Err(text.to_owned());
    }
    Ok(words.join(" "))
}

/// Checks a version of Redis. Clients parse three numbers.
pub(super) fn version(text: &str) -> Result<String, String> {
    let numbers: Option<Vec<u8>> = text.split('.').map(|part| part.parse().ok()).collect();
    match numbers.as_deref() {
        Some([major, minor, patch]) => Ok(format!("{major}.{minor}.{patch}")),
        _ => Err("expected three numbers below 256, such as 8.2.0".to_owned()),
    }
}

/// Checks `zone`, which every heartbeat carries.
pub(super) fn zone(text: &str) -> Result<String, String> {
    if text.len() > 128 || text.chars().any(|one| one.is_whitespace() || one.is_control()) {
        return Err("expected a name of up to 128 bytes, without spaces".to_owned());
    }
    Ok(text.to_owned())
}

/// Checks `shutdown-on-sigterm` and `-sigint`: options of SHUTDOWN.
pub(super) fn shutdown_options(text: &str) -> Result<String, String> {
    const OPTIONS: [&str; 5] = ["default", "save", "nosave", "now", "force"];
    let words = words(text);
    let is_given = |option: &str| words.iter().any(|word| word == option);
    if words.is_empty() || words.iter().any(|word| !OPTIONS.contains(&word.as_str())) {
        let options = OPTIONS.join(", ");
        return Err(format!("argument(s) must be one of the following: {options}"));
    }
    if is_given("save") && is_given("nosave") {
        return Err("shutdown options SAVE and NOSAVE can't be used simultaneously".to_owned());
    }
    let given: Vec<&str> = OPTIONS[1..].iter().copied().filter(|name| is_given(name)).collect();
    Ok(if given.is_empty() { OPTIONS[0].to_owned() } else { given.join(" ") })
}

/// Checks `proc-title-template`: a text with `{variables}`.
pub(super) fn title_template(text: &str) -> Result<String, String> {
    const VARIABLES: [&str; 7] =
        ["title", "listen-addr", "server-mode", "port", "tls-port", "unixsocket", "config-file"];
    let invalid = || Err("template format is invalid or contains unknown variables".to_owned());
    // `{{` is an escaped brace.
    let plain = text.replace("{{", "");
    if text.is_empty() {
        return invalid();
    }
    for piece in plain.split('{').skip(1) {
        match piece.split_once('}') {
            Some((name, _)) if VARIABLES.contains(&name) => {}
            _ => return invalid(),
        }
    }
    Ok(text.to_owned())
}

/// Checks `cluster-announce-hostname`.
pub(super) fn hostname(text: &str) -> Result<String, String> {
    if text.len() >= 256 {
        return Err("Hostnames must be less than 256 characters".to_owned());
    }
    if text.contains(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '.') {
        let text = "Hostnames may only contain alphanumeric characters, hyphens or dots";
        return Err(text.to_owned());
    }
    Ok(text.to_owned())
}

/// Limits for unsent output, beyond which a client is closed; 0 means no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct OutputLimit {
    /// The client is closed at once above this many bytes.
    pub(crate) hard: u64,
    /// The client is closed if it stays above this many bytes for `soft_s`.
    pub(crate) soft: u64,
    /// The time for the soft limit, in seconds.
    pub(crate) soft_s: u64,
}

/// Updates the classes in `current` that `text` names. Errors have the wording of Redis.
pub(super) fn output_limits(current: &str, text: &str) -> Result<String, String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let (changes, []) = words.as_chunks::<4>() else {
        return Err("Wrong number of arguments in buffer limit configuration.".to_owned());
    };
    let current: Vec<&str> = current.split_whitespace().collect();
    let mut classes: Vec<[String; 4]> =
        current.as_chunks().0.iter().map(|class: &[&str; 4]| class.map(str::to_owned)).collect();
    for [class, hard, soft, seconds] in changes {
        let class = match class.to_ascii_lowercase().as_str() {
            "replica" => "slave".to_owned(),
            name @ ("normal" | "slave" | "pubsub") => name.to_owned(),
            _ => {
                let text = "Invalid client class specified in buffer limit configuration.";
                return Err(text.to_owned());
            }
        };
        let numbers = [
            parse_whole_size(hard),
            parse_whole_size(soft),
            seconds.parse::<u32>().ok().map(u64::from),
        ];
        let [Some(hard), Some(soft), Some(seconds)] = numbers else {
            let text = "Error in hard, soft or soft_seconds setting in buffer limit configuration.";
            return Err(text.to_owned());
        };
        let new = [class, hard.to_string(), soft.to_string(), seconds.to_string()];
        match classes.iter_mut().find(|old| old[0] == new[0]) {
            Some(old) => *old = new,
            None => classes.push(new),
        }
    }
    Ok(classes.iter().map(|class| class.join(" ")).collect::<Vec<_>>().join(" "))
}

/// Returns the limits of one class of clients, `normal` or `pubsub`.
pub(super) fn class_limit(text: &str, class: &str) -> OutputLimit {
    let words: Vec<&str> = text.split_whitespace().collect();
    let found = words.as_chunks::<4>().0.iter().find(|words| words[0] == class);
    found.map_or(OutputLimit::default(), |class| {
        let number = |at: usize| class[at].parse().unwrap_or(0);
        OutputLimit { hard: number(1), soft: number(2), soft_s: number(3) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_written_as_redis_writes_them() {
        for (text, bytes) in [
            ("0", 0),
            ("100", 100),
            ("1k", 1000),
            ("1KB", 1024),
            ("256mb", 256 << 20),
            ("1Gb", 1 << 30),
            ("1.5gb", 1536 << 20),
            ("0.1K", 100),
        ] {
            assert_eq!(parse_size(text), Some(bytes), "{text}");
        }
        for text in ["", "mb", "-1", "1.5", ".5gb", "1.gb", "1.5.5gb", "12xx", "99999999999gb"] {
            assert_eq!(parse_size(text), None, "{text}");
        }
        assert_eq!(format_size(256 << 20), "256mb");
        assert_eq!(format_size(1536 << 20), "1.5gb");
        assert_eq!(format_size(100), "100b");
    }

    #[test]
    fn output_limits_are_changed_a_class_at_a_time() {
        let all = output_limits("", "normal 0 0 0 replica 256mb 64mb 60").unwrap();
        assert_eq!(all, "normal 0 0 0 slave 268435456 67108864 60");
        let all = output_limits(&all, "NORMAL 10mb 1mb 5").unwrap();
        assert_eq!(all, "normal 10485760 1048576 5 slave 268435456 67108864 60");
        let normal = OutputLimit { hard: 10 << 20, soft: 1 << 20, soft_s: 5 };
        assert_eq!(class_limit(&all, "normal"), normal);
        for wrong in ["normal", "normal 1 2", "weird 0 0 0", "normal x 0 0", "normal 0 0 -1"] {
            assert!(output_limits(&all, wrong).is_err(), "{wrong}");
        }
    }
}
