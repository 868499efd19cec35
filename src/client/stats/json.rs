//! Readable JSON: a line for each field of an object, lists of numbers on one line, and no control characters.

use crate::logging::escape_json;
use serde_json::Value;

/// Formats the value on one line.
pub(super) fn flat(value: &Value) -> String {
    escape_json(&value.to_string())
}

/// Formats the value with indentation.
pub(crate) fn pretty(value: &Value) -> String {
    let mut out = String::new();
    write(value, 0, &mut out);
    escape_json(&out)
}

fn write(value: &Value, depth: usize, out: &mut String) {
    let (open, close, items): (_, _, Vec<(String, &Value)>) = match value {
        Value::Object(fields) if !fields.is_empty() => {
            let name = |name: &String| format!("{}: ", Value::String(name.clone()));
            ('{', '}', fields.iter().map(|(field, value)| (name(field), value)).collect())
        }
        // Histograms are long lists of pairs, so only lists of objects are split into lines.
        Value::Array(items) if items.iter().any(Value::is_object) => {
            ('[', ']', items.iter().map(|value| (String::new(), value)).collect())
        }
        flat => return *out += &flat.to_string(),
    };
    out.push(open);
    for (index, (name, value)) in items.into_iter().enumerate() {
        let comma = if index == 0 { "" } else { "," };
        *out += &format!("{comma}\n{:1$}{name}", "", (depth + 1) * 2);
        write(value, depth + 1, out);
    }
    *out += &format!("\n{:1$}{close}", "", depth * 2);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_indented_and_numbers_are_not() {
        let value = serde_json::json!({
            "a": {"b": 1, "histogram": [[1, 2], [3, 4]]},
            "list": [{"c": "x\n"}, {"c": null}],
            "empty": {},
            "none": [],
        });
        let expected = r#"{
  "a": {
    "b": 1,
    "histogram": [[1,2],[3,4]]
  },
  "list": [
    {
      "c": "x\n"
    },
    {
      "c": null
    }
  ],
  "empty": {},
  "none": []
}"#;
        assert_eq!(pretty(&value), expected);
        assert_eq!(serde_json::from_str::<Value>(&pretty(&value)).unwrap(), value);
    }

    #[test]
    fn strings_cannot_control_the_terminal() {
        let value = serde_json::json!({"\u{9b}2J": "\x1b[2J\x7f\u{80}\u{9f}\u{a0}日"});
        let (name, text) = (r#""\u009b2J""#, "\"\\u001b[2J\\u007f\\u0080\\u009f\u{a0}日\"");
        assert_eq!(flat(&value), format!("{{{name}:{text}}}"));
        assert_eq!(pretty(&value), format!("{{\n  {name}: {text}\n}}"));
        assert_eq!(serde_json::from_str::<Value>(&flat(&value)).unwrap(), value);
    }
}
