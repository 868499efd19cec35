//! A report as a page: the most important values and problems first, then the available details.

use super::super::human::{bytes, count, duration, long_count, percent, ratio, thousands};
use super::super::paint::{Line, Style, harmless, sentence, wrap};
use super::By;
use super::gauge::{self, Chart, Gauge};
use super::tables::{self, time};
use crate::report::{Cache, Curve, CurvePoint, Report};

/// Returns the page for a single report.
pub(super) fn whole(report: &Report, by: Option<By>, width: usize) -> Vec<Line> {
    let mut top = head(report, width);
    if by.is_none() {
        top.push(Line::default());
        top.extend(gauge::lines(&gauges(report), width));
    }
    page(top, details(report, by, width))
}

/// Returns a page of parts separated by blank lines, without empty parts.
pub(super) fn page(top: Vec<Line>, parts: Vec<Vec<Line>>) -> Vec<Line> {
    let mut lines = top;
    for part in parts.into_iter().filter(|part| !part.is_empty()) {
        lines.push(Line::default());
        lines.extend(part);
    }
    lines
}

/// Returns the top of a page: a cluster problem, the server, and nodes that are down.
pub(super) fn head(report: &Report, width: usize) -> Vec<Line> {
    let (server, clients) = (&report.server, report.traffic.clients);
    let clients = if clients == 1 {
        "1 client".to_owned()
    } else {
        format!("{} clients", thousands(clients))
    };
    let rest = format!(", version {}, up {}, {clients}", server.version, duration(server.uptime_s));
    let mut lines = problem(report, width);
    // To its clients, a coordinator is all of Larder.
    let name = if server.role == "coordinator" { "Larder" } else { &server.role };
    lines
        .push(Line::of(Style::Strong, &format!("{name} {}", server.addr)).add(Style::Plain, &rest));
    let silent = || report.nodes.iter().filter(|node| !node.answers());
    let down: Vec<&str> = silent().map(|node| node.addr.as_str()).collect();
    if !down.is_empty() {
        let verb = if down.len() == 1 { "is" } else { "are" };
        let (down, names) = (down.len(), down.join(", "));
        let text = format!("{down} of {} nodes {verb} DOWN: {names}", report.nodes.len());
        lines.push(Line::of(Style::Bad, &text));
    }
    // Often all of them are down for one reason.
    let mut problems: Vec<&str> = silent().map(|node| node.problem.as_str()).collect();
    problems.sort_unstable();
    problems.dedup();
    for problem in problems.into_iter().filter(|problem| !problem.is_empty()) {
        let named = silent().filter(|node| node.problem == problem).map(|node| &*node.addr);
        let text = format!("{}: {problem}", named.collect::<Vec<_>>().join(", "));
        lines.extend(wrap(Style::Bad, &harmless(&text), width));
    }
    let missing = report.nodes.iter().filter(|node| node.up && !node.has_figures()).count();
    if missing > 0 {
        let text = format!(
            "Hits, memory and keys leave out {missing} of {} nodes: redis-servers, and nodes that are busy with a \
             script, send no figures.",
            report.nodes.len()
        );
        lines.extend(wrap(Style::Bad, &text, width));
    }
    lines
}

/// Returns the problem of a cluster member, if there is one.
fn problem(report: &Report, width: usize) -> Vec<Line> {
    let problem = report.cluster.as_ref().map_or("", |cluster| &cluster.problem);
    if problem.is_empty() {
        return Vec::new();
    }
    wrap(Style::Bad, &sentence(&harmless(problem)), width)
}

fn gauges(report: &Report) -> Vec<Gauge> {
    let (cache, latency) = (&report.cache, &report.latency);
    let reads = cache.hits.saturating_add(cache.misses);
    let hits = match reads {
        0 => Gauge::new("hit ratio", "-".to_owned(), Chart::None, "no key was read yet".to_owned()),
        _ => Gauge::new(
            "hit ratio",
            ratio(cache.hits, reads),
            Chart::Bar(cache.hits as f64 / reads as f64),
            format!(
                "{} {}, {} {}",
                count(cache.hits),
                if cache.hits == 1 { "hit" } else { "hits" },
                count(cache.misses),
                if cache.misses == 1 { "miss" } else { "misses" },
            ),
        ),
    };
    let expire = match cache.expires {
        0 => String::new(),
        expires => format!("{} of them expire", count(expires)),
    };
    let times = [("p50", latency.p50_us), ("p99", latency.p99_us), ("p99.9", latency.p999_us)];
    let times =
        times.iter().filter(|(_, us)| *us > 0.0).map(|(name, us)| format!("{name} {}", time(*us)));
    let times: Vec<String> = times.collect();
    let mut gauges = vec![
        hits,
        memory(cache),
        Gauge::new("keys", long_count(cache.keys), Chart::None, expire),
        Gauge::new("ops/s", count(report.traffic.commands_per_s), Chart::None, times.join(", ")),
        Gauge::new(
            "evicted",
            count(cache.evicted),
            Chart::None,
            format!("{} expired", count(cache.expired)),
        ),
    ];
    gauges.extend(moves(report));
    gauges.extend(troubles(report));
    gauges
}

/// Returns a gauge for slots that have to move to other nodes, if there are any.
pub(super) fn moves(report: &Report) -> Option<Gauge> {
    let cluster = report.cluster.as_ref().filter(|cluster| cluster.slots_to_move > 0)?;
    let percent = cluster.copied_percent.unwrap_or(0);
    let (slots, part) = (thousands(cluster.slots_to_move), f64::from(percent) / 100.0);
    let note = format!("slots, {percent}% of their keys copied");
    Some(Gauge::new("to move", slots, Chart::Bar(part), note))
}

fn memory(cache: &Cache) -> Gauge {
    let (part, note) = limit(cache);
    Gauge::new("memory", bytes(cache.used_bytes), part.map_or(Chart::None, Chart::Bar), note)
}

/// Returns the used fraction of the limit, and a description of the limit.
pub(super) fn limit(cache: &Cache) -> (Option<f64>, String) {
    if cache.max_bytes == 0 {
        return (None, "no limit".to_owned());
    }
    let part = cache.used_bytes as f64 / cache.max_bytes as f64;
    let note = format!("{} of {}, {}", percent(part), bytes(cache.max_bytes), cache.policy);
    (Some(part), note)
}

/// Returns gauges for errors and refused connections, if there are any.
pub(super) fn troubles(report: &Report) -> Vec<Gauge> {
    let mut gauges = Vec::new();
    let mut errors: Vec<_> = report.errors.iter().collect();
    errors.sort_by_key(|(_, number)| std::cmp::Reverse(**number));
    if !errors.is_empty() {
        let total = errors.iter().fold(0_u64, |sum, (_, number)| sum.saturating_add(**number));
        let codes: Vec<String> =
            errors.iter().map(|(code, number)| format!("{code} {}", count(**number))).collect();
        gauges.push(Gauge {
            style: Style::Bad,
            ..Gauge::new("errors", count(total), Chart::None, codes.join(", "))
        });
    }
    let traffic = &report.traffic;
    if traffic.connections_rejected > 0 {
        let note = format!("clients, as there may be {}", thousands(traffic.clients_max));
        gauges.push(Gauge {
            style: Style::Bad,
            ..Gauge::new("refused", count(traffic.connections_rejected), Chart::None, note)
        });
    }
    gauges
}

/// Returns the parts after the gauges.
pub(super) fn details(report: &Report, by: Option<By>, width: usize) -> Vec<Vec<Line>> {
    match by {
        Some(By::Prefix) => vec![tables::prefixes(report, width)],
        Some(By::Command) => vec![tables::commands(report, width)],
        None => vec![
            tables::nodes(report, width),
            ages(report, width),
            curve(&report.curve, width),
            tables::types(report, width),
            tables::hot_keys(report, width),
            tables::big_keys(report, width),
        ],
    }
}

fn ages(report: &Report, width: usize) -> Vec<Line> {
    let ages = &report.ages;
    if ages.count == 0 {
        return Vec::new();
    }
    let age =
        |seconds| if seconds == 0 { "less than a second".to_owned() } else { duration(seconds) };
    let [p10, p50, p90] = [ages.p10_s, ages.p50_s, ages.p90_s].map(age);
    let text = format!("Evicted keys had not been used for {p50} (median; p10 {p10}, p90 {p90}).");
    wrap(Style::Plain, &text, width)
}

fn curve(curve: &Curve, width: usize) -> Vec<Line> {
    if curve.points.is_empty() {
        return Vec::new();
    }
    let gauge = |point: &CurvePoint| {
        let (now, style) =
            if point.times == 1.0 { (", as now", Style::Strong) } else { ("", Style::Plain) };
        let (ratio, note) = (format!("{:.3}", point.hit_ratio), bytes(point.bytes) + now);
        Gauge {
            style,
            ..Gauge::new(&format!("{}x", point.times), ratio, Chart::Bar(point.hit_ratio), note)
        }
    };
    let gauges: Vec<Gauge> = curve.points.iter().map(gauge).collect();
    let mut lines = vec![Line::of(Style::Faint, "with other memory the hit ratio would be")];
    lines.extend(gauge::lines(&gauges, width));
    lines
}
