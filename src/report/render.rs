//! Renders a report as RESP, JSON or text, all from its JSON value, so that they have the same content.

use super::SECTIONS;
use crate::logging::is_unprintable;
use crate::resp::{Args, Error, Reply};
use serde_json::{Map, Value};
use std::fmt::Write;

/// The requested format and sections of a report.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Form {
    style: Style,
    /// Names from [`SECTIONS`]; empty for all.
    sections: Vec<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Style {
    Resp,
    Json,
    Text,
}

impl Form {
    /// All sections, as JSON.
    pub(crate) const JSON: Form = Form { style: Style::Json, sections: Vec::new() };

    /// Parses the arguments `[JSON | TEXT] [section ...]`, from `start` on.
    ///
    /// # Errors
    /// There is no such section.
    pub(crate) fn parse(args: Args<'_>, start: usize) -> Result<Self, Error> {
        let (style, rest) = match args.get(start) {
            Some(word) if word.eq_ignore_ascii_case(b"JSON") => (Style::Json, start + 1),
            Some(word) if word.eq_ignore_ascii_case(b"TEXT") => (Style::Text, start + 1),
            _ => (Style::Resp, start),
        };
        let mut sections = Vec::new();
        for word in args.from(rest) {
            let known =
                SECTIONS.iter().find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(word));
            let Some((name, _)) = known else {
                let names: Vec<&str> = SECTIONS.iter().map(|(name, _)| *name).collect();
                let text = format!("' (there are: {})", names.join(", "));
                return Err(Error::from_parts(&[b"ERR unknown section '", word, text.as_bytes()]));
            };
            sections.push(*name);
        }
        Ok(Form { style, sections })
    }

    /// Returns whether one of these sections is requested.
    pub(crate) fn wants(&self, sections: &[&str]) -> bool {
        self.sections.is_empty() || self.sections.iter().any(|wanted| sections.contains(wanted))
    }

    /// Writes a report in this form.
    pub(crate) fn write_sections(&self, report: &impl serde::Serialize, reply: &mut Reply<'_>) {
        let mut all = match serde_json::to_value(report) {
            Ok(Value::Object(all)) => all,
            // A report can always be represented in JSON.
            _ => Map::new(),
        };
        if !self.sections.is_empty() {
            all.retain(|name, _| self.sections.contains(&name.as_str()));
        }
        match self.style {
            Style::Json => reply.bulk(Value::Object(all).to_string().as_bytes()),
            Style::Text => reply.verbatim(&text(&all)),
            Style::Resp => resp(&Value::Object(readable(all)), reply),
        }
    }
}

/// Removes the histograms, which are only for programs.
fn readable(map: Map<String, Value>) -> Map<String, Value> {
    let shown = map.into_iter().filter(|(name, _)| name != "histogram");
    shown
        .map(|(name, value)| {
            let value = match value {
                Value::Object(map) => Value::Object(readable(map)),
                Value::Array(items) => Value::Array(
                    items
                        .into_iter()
                        .map(|item| match item {
                            Value::Object(map) => Value::Object(readable(map)),
                            other => other,
                        })
                        .collect(),
                ),
                other => other,
            };
            (name, value)
        })
        .collect()
}

fn resp(value: &Value, reply: &mut Reply<'_>) {
    match value {
        Value::Null => reply.null(),
        Value::Bool(yes) => reply.int(i64::from(*yes)),
        Value::Number(number) => match number.as_i64() {
            Some(integer) => reply.int(integer),
            None => reply.double(number.as_f64().unwrap_or(0.0)),
        },
        Value::String(text) => reply.bulk(text.as_bytes()),
        Value::Array(items) => {
            reply.array(items.len());
            items.iter().for_each(|item| resp(item, reply));
        }
        Value::Object(map) => {
            reply.map(map.len());
            for (name, value) in map {
                reply.bulk(name.as_bytes());
                resp(value, reply);
            }
        }
    }
}

/// Formats a report in the style of INFO: a title for each section, and a line for each field or list element.
fn text(all: &Map<String, Value>) -> String {
    let mut out = String::new();
    for (name, value) in readable(all.clone()) {
        let (first, rest) = name.split_at(1);
        let mut lines = String::new();
        section(&name, &value, &mut lines);
        if !out.is_empty() {
            out.push_str("\r\n");
        }
        out.push_str(&format!("# {}{rest}\r\n{lines}", first.to_uppercase()));
    }
    out
}

fn section(name: &str, value: &Value, out: &mut String) {
    let mut line = |name: &str, value: &str| {
        out.push_str(&format!("{name}:{value}\r\n"));
    };
    match value {
        Value::Object(fields) => {
            for (field, value) in fields {
                match value {
                    Value::Array(items) => {
                        // These sections have several lists.
                        let name = if matches!(name, "transactions" | "standbys") {
                            field.as_str()
                        } else {
                            name
                        };
                        for (number, item) in items.iter().enumerate() {
                            line(&format!("{name}_{number}"), &pairs(item));
                        }
                    }
                    Value::Object(_) => line(field, &pairs(value)),
                    value => line(field, &scalar(value)),
                }
            }
        }
        Value::Array(items) => {
            for (number, item) in items.iter().enumerate() {
                line(&format!("{name}_{number}"), &pairs(item));
            }
        }
        value => line(name, &scalar(value)),
    }
}

/// Returns `name=value,name=value`. The names of nested values are joined.
fn pairs(value: &Value) -> String {
    if value.is_string() {
        return scalar(value);
    }
    let mut out = String::new();
    add_pairs("", value, &mut out);
    out
}

fn add_pairs(prefix: &str, value: &Value, out: &mut String) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                add_pairs(
                    &format!("{prefix}{}{name}", if prefix.is_empty() { "" } else { "_" }),
                    value,
                    out,
                );
            }
        }
        Value::Array(items) => {
            for (number, item) in items.iter().enumerate() {
                add_pairs(&format!("{prefix}{number}"), item, out);
            }
        }
        value => {
            let comma = if out.is_empty() { "" } else { "," };
            // Writing to a string cannot fail.
            let written = write!(out, "{comma}{prefix}={}", scalar(value));
            debug_assert!(written.is_ok());
        }
    }
}

/// Formats a number with three decimal places, or a text without the characters that would end a field or line.
fn scalar(value: &Value) -> String {
    match value {
        Value::String(text) => text
            .chars()
            .map(|c| if matches!(c, ',' | '=') || is_unprintable(c) { '.' } else { c })
            .collect(),
        Value::Number(number) if number.is_f64() => {
            format!("{:.3}", number.as_f64().unwrap_or(0.0))
        }
        Value::Bool(yes) => u8::from(*yes).to_string(),
        other => other.to_string(),
    }
}
