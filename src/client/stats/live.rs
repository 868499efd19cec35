//! The page of `--watch`: current values, and their history.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::super::human::{bytes, long_count, rate, ratio};
use super::super::paint::{Line, Style};
use super::By;
use super::gauge::{self, Chart, Gauge};
use super::tables::time;
use super::view::{self, details, head};
use crate::report::{Interval, Report};

/// Number of samples kept; more than a graph has columns.
const SAMPLES: usize = 128;

/// The values that are drawn as graphs.
#[derive(Clone, Copy)]
struct Sample {
    ops: Option<f64>,
    hit_ratio: Option<f64>,
    /// As a fraction of the limit, or in bytes if there is none.
    memory: f64,
    p99: Option<f64>,
}

/// The state of the page.
pub(super) struct Live {
    interval: Duration,
    /// The last report, and when it was received.
    report: Report,
    when: Instant,
    /// The interval between the last two reports.
    last: Option<Interval>,
    /// The samples, one for each request; `None` if the server did not reply.
    samples: VecDeque<Option<Sample>>,
    /// The current or last problem.
    remark: Option<String>,
}

impl Live {
    pub(super) fn new(report: Report, when: Instant, interval: Duration) -> Live {
        let samples = VecDeque::new();
        let mut live = Live { interval, report, when, last: None, samples, remark: None };
        live.sample();
        live
    }

    /// Adds the next report, or the reason why there is none.
    pub(super) fn take(&mut self, when: Instant, report: Result<Report>) {
        match report {
            Ok(report) => {
                let seconds = when.saturating_duration_since(self.when).as_secs_f64();
                self.last = Interval::between(&report, &self.report, seconds);
                let anew = self.last.is_none();
                self.remark = anew.then(|| format!("{} was started anew", report.server.addr));
                (self.report, self.when) = (report, when);
                self.sample();
            }
            Err(why) => {
                self.last = None;
                self.remark = Some(format!("{why:#}"));
                self.push(None);
            }
        }
    }

    /// Returns the interval between the last two reports, or the reason why it is unknown.
    pub(super) fn last(&self) -> Result<&Interval, &str> {
        self.last.as_ref().ok_or(self.remark.as_deref().unwrap_or_default())
    }

    fn sample(&mut self) {
        let (last, cache) = (self.last.as_ref(), &self.report.cache);
        let (hits, reads) = last.map_or((0, 0), |last| reads(&last.report));
        let count = last.map_or(0, |last| last.report.latency.histogram.count());
        self.push(Some(Sample {
            ops: last.map(|last| last.rate(last.report.traffic.commands)),
            hit_ratio: (reads > 0).then(|| hits as f64 / reads as f64),
            memory: view::limit(cache).0.unwrap_or(cache.used_bytes as f64),
            p99: last.filter(|_| count > 0).map(|last| last.report.latency.p99_us),
        }));
    }

    fn push(&mut self, sample: Option<Sample>) {
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    /// Returns the page for a terminal of this width.
    pub(super) fn page(&self, by: Option<By>, width: usize) -> Vec<Line> {
        let mut top = head(&self.report, width);
        top.push(match &self.remark {
            Some(remark) => Line::of(Style::Bad, remark),
            None => {
                let text = format!("every {} s; q leaves", self.interval.as_secs_f64());
                Line::of(Style::Faint, &text)
            }
        });
        top.push(Line::default());
        top.extend(gauge::lines(&self.gauges(width), width));
        let last = self.last.as_ref();
        view::page(top, last.map_or_else(Vec::new, |last| details(&last.report, by, width)))
    }

    fn gauges(&self, width: usize) -> Vec<Gauge> {
        let cache = &self.report.cache;
        let formatted = |format: fn(&Interval) -> String, unknown: &str| {
            self.last.as_ref().map_or_else(|| unknown.to_owned(), format)
        };
        let (limit, of) = view::limit(cache);
        let memory = self.chart(width, |sample| Some(sample.memory));
        let memory = if limit.is_some() { memory.in_tenths() } else { memory.above_zero() };
        let ratios = self.chart(width, |sample| sample.hit_ratio).in_tenths();
        let ops = self.chart(width, |sample| sample.ops).above_zero();
        let times = self.chart(width, |sample| sample.p99).above_zero();
        let mut gauges = vec![
            Gauge::new("ops/s", formatted(commands, "-"), ops, formatted(bytes_moved, "")),
            Gauge::new(
                "hit ratio",
                formatted(hit_ratio, "-"),
                ratios,
                formatted(hits_and_misses, ""),
            ),
            Gauge::new("p99", formatted(p99, "-"), times, formatted(other_times, "")),
            Gauge::new("memory", bytes(cache.used_bytes), memory, of),
            Gauge::new("keys", long_count(cache.keys), Chart::None, formatted(keys_gone, "")),
        ];
        gauges.extend(view::moves(&self.report));
        gauges.extend(self.last.iter().flat_map(|last| view::troubles(&last.report)));
        gauges
    }

    /// Returns the samples that fit into a graph. Only these determine its scale.
    fn chart(&self, width: usize, figure: fn(&Sample) -> Option<f64>) -> Samples {
        let old = self.samples.len().saturating_sub(gauge::graph_width(width));
        let shown = self.samples.iter().skip(old);
        Samples(shown.map(|sample| figure(sample.as_ref()?)).collect())
    }
}

/// The samples of a value, still without a scale.
struct Samples(Vec<Option<f64>>);

impl Samples {
    /// Scales from 0 to the maximum.
    fn above_zero(self) -> Chart {
        let top = self.0.iter().flatten().copied().fold(0.0, f64::max);
        Chart::Samples { samples: self.0, from: 0.0, to: top }
    }

    /// Scales between multiples of 0.1, so that changes between 0.8 and 0.9 remain visible.
    fn in_tenths(self) -> Chart {
        let known = || self.0.iter().flatten().copied();
        let from = (known().fold(1.0, f64::min) * 10.0).floor().min(9.0) / 10.0;
        let to = (known().fold(0.0, f64::max) * 10.0).ceil() / 10.0;
        Chart::Samples { samples: self.0, from, to }
    }
}

fn commands(last: &Interval) -> String {
    rate(last.rate(last.report.traffic.commands))
}

fn bytes_moved(last: &Interval) -> String {
    let traffic = &last.report.traffic;
    let each_second = |number| bytes(last.rate(number) as u64);
    format!("{}/s in, {}/s out", each_second(traffic.bytes_in), each_second(traffic.bytes_out))
}

fn hit_ratio(last: &Interval) -> String {
    let (hits, reads) = reads(&last.report);
    ratio(hits, reads)
}

fn hits_and_misses(last: &Interval) -> String {
    let cache = &last.report.cache;
    let (hits, misses) = (last.rate(cache.hits), last.rate(cache.misses));
    format!("{} hits/s, {} misses/s", rate(hits), rate(misses))
}

fn p99(last: &Interval) -> String {
    time(last.report.latency.p99_us)
}

fn other_times(last: &Interval) -> String {
    let latency = &last.report.latency;
    format!("p50 {}, p99.9 {}", time(latency.p50_us), time(latency.p999_us))
}

fn keys_gone(last: &Interval) -> String {
    let cache = &last.report.cache;
    let (evicted, expired) = (last.rate(cache.evicted), last.rate(cache.expired));
    format!("{} evicted/s, {} expired/s", rate(evicted), rate(expired))
}

/// Returns the number of reads that found their key, and the number of all reads.
fn reads(report: &Report) -> (u64, u64) {
    (report.cache.hits, report.cache.hits.saturating_add(report.cache.misses))
}

/// The columns of a line, with their widths.
const COLUMNS: [(&str, usize); 10] = [
    ("ops/s", 7),
    ("hits/s", 8),
    ("misses/s", 9),
    ("hit ratio", 10),
    ("evicted/s", 10),
    ("memory", 8),
    ("p50", 7),
    ("p99", 7),
    ("in/s", 7),
    ("out/s", 7),
];

/// Returns the heading above [`line()`]s.
pub(super) fn heading() -> String {
    in_columns(COLUMNS.map(|(title, _)| title.to_owned()))
}

/// Formats an interval as one line, for files and pipes.
pub(super) fn line(last: &Interval) -> String {
    let Report { cache, traffic, latency, .. } = &last.report;
    in_columns([
        commands(last),
        rate(last.rate(cache.hits)),
        rate(last.rate(cache.misses)),
        hit_ratio(last),
        rate(last.rate(cache.evicted)),
        bytes(cache.used_bytes),
        time(latency.p50_us),
        time(latency.p99_us),
        bytes(last.rate(traffic.bytes_in) as u64),
        bytes(last.rate(traffic.bytes_out) as u64),
    ])
}

fn in_columns(cells: [String; COLUMNS.len()]) -> String {
    cells.iter().zip(COLUMNS).map(|(cell, (_, width))| format!("{cell:>width$}")).collect()
}
