//! The data of the page: the latest sample, and the points of its charts. Samples are taken only while somebody looks.
//! `page/types.d.ts` describes the same for the scripts.

use super::problems::{Problem, Symptoms};
use super::slow;
use crate::cluster::{Machine, Overview, Table};
use crate::report::{Interval, Report};
use anyhow::{Result, anyhow};
use serde::Serialize;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A sample is shared for this long: a little less than a page waits between two requests.
const FRESH: Duration = Duration::from_millis(900);
/// Enough for the longest span of the charts, 15 minutes.
const POINTS_MAX: usize = 1000;
/// Samples that are further apart leave a gap. A browser wakes a hidden tab once a minute.
const GAP: Duration = Duration::from_secs(75);

#[derive(Serialize)]
pub(super) struct Sample {
    pub(super) problems: Vec<Problem>,
    pub(super) report: Report,
    pub(super) cluster: Option<Overview>,
    pub(super) machines: Vec<Machine>,
    pub(super) slots: Vec<Run>,
    pub(super) slow: slow::Log,
}

/// Consecutive slots, and the address of their primary.
#[derive(Serialize)]
pub(super) struct Run {
    start: u16,
    end: u16,
    #[serde(rename = "owner")]
    primary: Option<String>,
}

pub(super) fn runs(table: &Table) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for (slots, _) in table.slots.iter() {
        let primary = table.primary(slots.start).map(|primary| primary.address.to_string());
        match runs.last_mut().filter(|last| last.primary == primary) {
            Some(last) => last.end = slots.end,
            None => runs.push(Run { start: slots.start, end: slots.end, primary }),
        }
    }
    runs
}

/// Rates per second and latencies since the point before. What is unknown is `None`, not 0.
#[derive(Default, Serialize)]
struct Point {
    at_ms: u64,
    requests: Option<f64>,
    errors: Option<f64>,
    hit_ratio: Option<f64>,
    p50_us: Option<f64>,
    p99_us: Option<f64>,
    used_bytes: Option<u64>,
    max_bytes: Option<u64>,
    evicted: Option<f64>,
    expired: Option<f64>,
}

impl Point {
    fn of(interval: &Interval) -> Self {
        let Report { traffic, cache, latency, errors, .. } = &interval.report;
        let reads = cache.hits.saturating_add(cache.misses);
        Point {
            requests: Some(interval.rate(traffic.commands)),
            errors: Some(errors.values().fold(0.0, |sum, &count| sum + interval.rate(count))),
            hit_ratio: (reads > 0).then(|| cache.hits as f64 / reads as f64),
            p50_us: Some(latency.p50_us).filter(|&us| us > 0.0),
            p99_us: Some(latency.p99_us).filter(|&us| us > 0.0),
            evicted: Some(interval.rate(cache.evicted)),
            expired: Some(interval.rate(cache.expired)),
            ..Point::default()
        }
    }
}

#[derive(Default)]
pub(super) struct Live {
    /// A failure is shared too, or viewers would wait for each other's timeouts.
    latest: Option<(Instant, Result<Sample>)>,
    /// When the report of that sample was requested.
    charted: Option<Instant>,
    points: VecDeque<Point>,
    pub(super) symptoms: Symptoms,
}

impl Live {
    pub(super) fn is_due(&self) -> bool {
        self.latest.as_ref().is_none_or(|(at, _)| at.elapsed() >= FRESH)
    }

    fn sample(&self) -> Result<&Sample> {
        let (_, sample) = self.latest.as_ref().ok_or_else(|| anyhow!("there is no sample yet"))?;
        sample.as_ref().map_err(|error| anyhow!("{error:#}"))
    }

    /// Adds the point for the report of the next sample.
    pub(super) fn chart(&mut self, report: &Report, at: Instant, at_ms: u64) {
        let passed = self.charted.replace(at).map(|before| at - before).filter(|&it| it < GAP);
        let interval = self.sample().ok().zip(passed).and_then(|(before, passed)| {
            Interval::between(report, &before.report, passed.as_secs_f64())
        });
        if let Some(interval) = &interval {
            self.symptoms.note_interval(&interval.report);
        }
        // The clock may have been set back.
        self.points.retain(|point| point.at_ms < at_ms);
        if self.points.len() == POINTS_MAX {
            self.points.pop_front();
        }
        self.points.push_back(Point {
            at_ms,
            used_bytes: Some(report.cache.used_bytes),
            max_bytes: Some(report.cache.max_bytes).filter(|&bytes| bytes > 0),
            ..interval.as_ref().map(Point::of).unwrap_or_default()
        });
    }

    pub(super) fn keep(&mut self, sample: Result<Sample>) {
        self.latest = Some((Instant::now(), sample));
    }

    /// Returns the latest sample with its point, and all others after a time.
    pub(super) fn json(&self, after_ms: u64) -> Result<Vec<u8>> {
        #[derive(Serialize)]
        struct Data<'a> {
            #[serde(flatten)]
            sample: &'a Sample,
            points: Vec<&'a Point>,
        }
        let known = self.points.partition_point(|point| point.at_ms <= after_ms);
        let points = self.points.iter().skip(known.min(self.points.len().saturating_sub(1)));
        Ok(serde_json::to_vec(&Data { sample: self.sample()?, points: points.collect() })?)
    }
}
