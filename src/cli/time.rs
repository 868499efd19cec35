//! Reads a time in the past, as people type it.

use chrono::{DateTime, FixedOffset, Local, NaiveDate, NaiveTime, TimeZone, Utc};

const EXPECTED: &str = "expected a time such as 14:05, \"2026-03-01 14:05:30\", 2026-03-01T13:05:30.250Z or \"10m ago\", \
                        or Unix seconds";

/// Returns Unix milliseconds.
pub(super) fn past(text: &str) -> Result<u64, String> {
    let now = Utc::now();
    let time = parse(text.trim(), now)?;
    // With a wrong time zone, a restore would include the mistake that it is to undo.
    if time > now {
        return Err(format!(
            "{time} is in the future: add the date, or a time zone such as UTC or +02:00"
        ));
    }
    Ok(time.timestamp_millis().max(0) as u64)
}

fn parse(text: &str, now: DateTime<Utc>) -> Result<DateTime<Utc>, &'static str> {
    if let Ok(number) = text.trim_start_matches('@').parse::<f64>() {
        let unix_ms = match number {
            1e9..1e12 => number * 1000.0,
            1e12.. => number,
            _ => return Err(EXPECTED),
        };
        return DateTime::from_timestamp_millis(unix_ms.round() as i64).ok_or(EXPECTED);
    }
    if let Some(age) = super::values::parse_time(text.trim_end_matches("ago").trim()) {
        let age = chrono::Duration::from_std(age).ok();
        return age.and_then(|age| now.checked_sub_signed(age)).ok_or(EXPECTED);
    }
    let (date, rest) = match NaiveDate::parse_and_remainder(text, "%Y-%m-%d") {
        Ok((date, rest)) => (Some(date), rest.trim_start_matches([' ', 'T', 't'])),
        Err(_) => (None, text),
    };
    let clock = |format| NaiveTime::parse_and_remainder(rest, format).ok();
    let (time, zone) = clock("%H:%M:%S%.f").or_else(|| clock("%H:%M")).ok_or(EXPECTED)?;
    match zone.trim().to_uppercase().as_str() {
        "" => on(date, time, now.with_timezone(&Local)),
        "Z" | "UTC" | "GMT" => on(date, time, now),
        offset => {
            on(date, time, now.with_timezone(&offset.parse::<FixedOffset>().or(Err(EXPECTED))?))
        }
    }
}

/// Returns a time of a date, or of today, in the zone of `now`.
fn on(
    date: Option<NaiveDate>,
    time: NaiveTime,
    now: DateTime<impl TimeZone>,
) -> Result<DateTime<Utc>, &'static str> {
    let local = date.unwrap_or(now.date_naive()).and_time(time).and_local_timezone(now.timezone());
    let time = local
        .single()
        .ok_or("the clocks were changed at that time: add an offset such as +02:00")?;
    Ok(time.to_utc())
}
