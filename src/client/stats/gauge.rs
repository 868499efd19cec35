//! Gauges: a label, a value, a small graph, and a note.

use super::super::paint::{Line, Style};

/// Space between the parts of a gauge.
const GAP: usize = 2;
const BLOCKS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// A line of the overview.
pub(super) struct Gauge {
    pub(super) label: String,
    pub(super) value: String,
    pub(super) chart: Chart,
    pub(super) note: String,
    pub(super) style: Style,
}

/// The graph next to a value.
pub(super) enum Chart {
    /// No graph; the note takes its place.
    None,
    /// A fraction from 0 to 1.
    Bar(f64),
    /// The last samples, the newest on the right; `None` for missing ones. The lowest block is `from`, the highest
    /// `to`.
    Samples { samples: Vec<Option<f64>>, from: f64, to: f64 },
}

impl Gauge {
    pub(super) fn new(label: &str, value: String, chart: Chart, note: String) -> Gauge {
        Gauge { label: label.to_owned(), value, chart, note, style: Style::Strong }
    }
}

/// Returns the gauges, one per line.
pub(super) fn lines(gauges: &[Gauge], width: usize) -> Vec<Line> {
    // Fixed widths, so that the layout does not change with each sample.
    let (label, value) = (9, 9);
    let chart = graph_width(width);
    let line = |gauge: &Gauge| {
        let mut line = Line::of(Style::Plain, &gauge.label);
        let missing = value - gauge.value.chars().count().min(value);
        line = line.to(label + GAP + missing).add(gauge.style, &gauge.value);
        line = line.to(label + GAP + value + GAP);
        line = match &gauge.chart {
            Chart::None => line,
            Chart::Bar(part) => line.bar(*part, chart).add(Style::Plain, "  "),
            Chart::Samples { samples, from, to } => line
                .add(Style::Graph, &sparkline(samples, *from, *to, chart))
                .add(Style::Plain, "  "),
        };
        let style = if gauge.style == Style::Bad { Style::Bad } else { Style::Plain };
        line.add(style, &gauge.note)
    };
    gauges.iter().map(line).collect()
}

/// Returns the width of a graph in a terminal of this width.
pub(super) fn graph_width(width: usize) -> usize {
    (width * 3 / 10).clamp(8, 80)
}

/// Returns a sparkline of the samples.
fn sparkline(samples: &[Option<f64>], from: f64, to: f64, width: usize) -> String {
    let last = &samples[samples.len().saturating_sub(width)..];
    let block = |sample: &Option<f64>| match sample {
        None => ' ',
        Some(sample) if to > from => {
            let step = ((sample - from) / (to - from) * 8.0).ceil().clamp(1.0, 8.0);
            BLOCKS[step as usize - 1]
        }
        Some(_) => BLOCKS[0],
    };
    let missing = " ".repeat(width - last.len());
    missing + &last.iter().map(block).collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sparklines() {
        let samples = [Some(0.0), Some(1.0), None, Some(50.0), Some(100.0)];
        assert_eq!(sparkline(&samples, 0.0, 100.0, 8), "   ▁▁ ▄█");
        assert_eq!(sparkline(&samples, 0.0, 100.0, 2), "▄█", "the newest");
        assert_eq!(sparkline(&[Some(0.0)], 0.0, 0.0, 2), " ▁");
        assert_eq!(sparkline(&[Some(0.85), Some(0.95)], 0.8, 1.0, 2), "▂▆");
        assert_eq!(sparkline(&[], 0.0, 1.0, 2), "  ");
    }

    #[test]
    fn columns_stand_below_each_other() {
        let gauges = [
            Gauge::new("hit ratio", "0.500".into(), Chart::Bar(0.5), "5 hits, 5 misses".into()),
            Gauge::new("keys", "1,234,567".into(), Chart::None, "12 of them expire".into()),
        ];
        let text: Vec<String> = lines(&gauges, 40).iter().map(|line| line.paint(false)).collect();
        assert_eq!(text[0], "hit ratio      0.500  ██████░░░░░░  5 hits, 5 misses");
        assert_eq!(text[1], "keys       1,234,567  12 of them expire");
    }
}
