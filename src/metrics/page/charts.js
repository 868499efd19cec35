// The charts over time. They share one cursor, which the pointer and the arrow keys move.

import { byId, dot, element, span, update } from "./dom.js";
import { UNKNOWN, bytes, clock, compact, count, latency, percent } from "./format.js";

/**
 * @typedef {object} Definition
 * @property {string} title
 * @property {{measure: Measure, label: string, colour: string, dash?: number[]}[]} lines the main one first
 * @property {(value: number) => string} format
 * @property {(value: number) => string} [tick] the format on the axis, if it differs
 * @property {number} [top] a fixed end of the axis
 * @property {number[]} [steps] possible distances between its ticks
 */

/** @type {Definition[]} */
const DEFINITIONS = [
  {
    title: "Requests",
    lines: [
      { measure: "requests", label: "per second", colour: "--series-0" },
      { measure: "errors", label: "errors", colour: "--severe" },
    ],
    format: count,
    tick: compact,
  },
  {
    title: "Hit ratio",
    lines: [{ measure: "hit_ratio", label: "of reads", colour: "--series-1" }],
    format: percent,
    tick: (share) => percent(share, 0),
    top: 1,
  },
  {
    title: "Latency",
    lines: [
      { measure: "p99_us", label: "p99", colour: "--series-3" },
      { measure: "p50_us", label: "median", colour: "--series-0" },
    ],
    format: latency,
  },
  {
    title: "Memory",
    lines: [
      { measure: "used_bytes", label: "used", colour: "--series-0" },
      { measure: "max_bytes", label: "limit", colour: "--faint", dash: [5, 5] },
    ],
    format: bytes,
    steps: Array.from({ length: 50 }, (_, power) => 2 ** power),
  },
  {
    title: "Evictions",
    lines: [
      { measure: "evicted", label: "per second", colour: "--series-2" },
      { measure: "expired", label: "expired", colour: "--series-1" },
    ],
    format: count,
    tick: compact,
  },
];

const HEIGHT = 132;

/** @param {string} name */
const colourOf = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();

class Chart {
  /** @type {Point[]} */
  points = [];
  seconds = 0;
  time = element("p", {});
  readout = element("p", { class: "readout" });

  /** @param {Definition} definition */
  constructor(definition) {
    const { title } = definition;
    this.definition = definition;
    // To a screen reader, it is a slider over time.
    this.box = element("div", { class: "plot", tabindex: 0, role: "slider", "aria-label": `${title} over time` });
    const heading = element("div", { class: "heading" }, element("h2", {}, title), this.time);
    byId("sizing").before(element("section", { class: "card", "aria-label": title }, heading, this.readout, this.box));
    this.plot = new uPlot(this.options(), [[], ...definition.lines.map(() => [])], this.box);
    new ResizeObserver(() => this.plot.setSize({ width: this.box.clientWidth, height: HEIGHT })).observe(this.box);
    this.box.onkeydown = (event) => this.step(event);
    this.box.onblur = () => moveCursors(-1);
  }

  /** @returns {import("uplot").Options} */
  options() {
    const { lines, format, tick = format, top, steps } = this.definition;
    const font = `11px ${getComputedStyle(document.body).fontFamily}`;
    const axis = { font, stroke: () => colourOf("--faint"), ticks: { show: false } };
    return {
      width: this.box.clientWidth,
      height: HEIGHT,
      padding: [10, 4, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false }, sync: { key: "time" } },
      hooks: { setCursor: [() => this.read()] },
      scales: {
        x: { range: () => [this.end() - this.seconds, this.end()] },
        y: { range: (_plot, _least, most) => [0, top ?? Math.max(most * 1.15, 2)] },
      },
      axes: [
        {
          ...axis,
          size: 20,
          space: 70,
          grid: { show: false },
          // A label at the very end would be cut.
          values: (_, ticks) => ticks.map((at) => (this.end() - at > this.seconds / 11 ? clock(at) : "")),
        },
        {
          ...axis,
          size: 50,
          space: 24,
          incrs: steps,
          grid: { stroke: () => colourOf("--line"), width: 1 },
          values: (_, ticks) => ticks.map((value) => tick(value)),
        },
      ],
      series: [
        {},
        ...lines.map(({ colour, dash }, at) => ({
          dash,
          width: at ? 1.25 : 2,
          stroke: () => colourOf(colour),
          fill: at ? undefined : () => `${colourOf(colour)}1c`,
          points: { show: false, filter: isolated, size: 5, fill: () => colourOf(colour) },
        })),
      ],
    };
  }

  end() {
    return (this.points.at(-1)?.at_ms ?? 0) / 1000;
  }

  /** @type {(points: Point[], seconds: number) => void} */
  show(points, seconds) {
    [this.points, this.seconds] = [points, seconds];
    const values = this.definition.lines.map(({ measure }, at) => {
      // A second line that stays at zero would only hide the main one.
      const isDrawn = !at || points.some((point) => point[measure]);
      return points.map((point) => (isDrawn ? (point[measure] ?? null) : null));
    });
    this.plot.setData([points.map((point) => point.at_ms / 1000), ...values]);
    this.read();
  }

  /** Shows the values under the cursor, or else the latest. */
  read() {
    const { lines, format } = this.definition;
    const chosen = this.points[this.plot.cursor.idx ?? -1];
    const point = chosen ?? this.points.at(-1);
    if (!point) return;
    update(this.time, chosen ? clock(point.at_ms / 1000) : "");
    update(this.readout, ...lines.map(({ measure, label, colour }, at) => {
      const value = point[measure];
      return span(at ? dot(colour) : "", element("b", {}, value == null ? UNKNOWN : format(value)), ` ${label} `);
    }));
    this.box.ariaValueMax = String(this.points.length - 1);
    this.box.ariaValueNow = String(this.points.indexOf(point));
    this.box.ariaValueText = `${this.readout.textContent}at ${clock(point.at_ms / 1000)}`;
  }

  /** @param {KeyboardEvent} event */
  step(event) {
    if (event.key === "Escape") return moveCursors(-1);
    const last = this.points.length - 1;
    const now = this.plot.cursor.idx ?? last;
    const next = { ArrowLeft: Math.max(now - 1, 0), ArrowRight: Math.min(now + 1, last), Home: 0, End: last }[event.key];
    if (next === undefined || event.altKey || event.metaKey) return;
    event.preventDefault();
    moveCursors(this.points[next].at_ms / 1000);
  }
}

/**
 * Finds the values between two gaps, which a line would not show.
 * @type {(plot: import("uplot"), series: number) => number[]}
 */
function isolated(plot, series) {
  const values = [...plot.data[series]];
  return [...values.keys()].filter((at) => values[at] != null && values[at - 1] == null && values[at + 1] == null);
}

/** @type {Chart[] | undefined} */
let charts;

/** @param {number} seconds since 1970; a negative number hides the cursors */
function moveCursors(seconds) {
  charts?.forEach(({ plot }) => plot.setCursor({ left: seconds < 0 ? -10 : plot.valToPos(seconds, "x"), top: 0 }));
}

/**
 * @param {Point[]} all
 * @param {number} seconds how far to look back
 */
export function showCharts(all, seconds) {
  const start = all[all.length - 1].at_ms - seconds * 1000;
  // A point without rates follows a time without samples, across which no line may be drawn.
  const withGaps = all.flatMap((point, at) => (at && point.requests == null ? [{ at_ms: point.at_ms - 1 }, point] : point));
  const points = withGaps.filter((point) => point.at_ms >= start);
  charts ??= DEFINITIONS.map((definition) => new Chart(definition));
  charts.forEach((chart) => chart.show(points, seconds));
}
