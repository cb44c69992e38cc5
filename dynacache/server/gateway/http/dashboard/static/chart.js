// A line chart of recent samples, with a legend that shows the latest values or those under the cursor.

import { html, render, svg } from "./dom.js";
import { clock } from "./format.js";

const MARGIN = { top: 8, right: 4, bottom: 22 };
const LABEL_CHARACTER_PX = 6.6;

/** Ticks from zero to at least `highest`, at round steps. */
export function decimalTicks(highest, smallestStep = 0) {
  const rough = Math.max(smallestStep, (highest || 3) / 4);
  const power = 10 ** Math.floor(Math.log10(rough));
  return ticks(highest, power * [1, 2, 5, 10].find((factor) => factor * power >= rough));
}

export const binaryTicks = (highest) => ticks(highest, 2 ** Math.ceil(Math.log2(Math.max(highest, 4096) / 4)));

const ticks = (highest, step) =>
  Array.from({ length: Math.max(2, Math.ceil(highest / step)) + 1 }, (_, index) => index * step);

const areNear = (one, other) => Math.abs(one.time - other.time) <= Math.max(one.gapMs, other.gapMs);

/**
 * Split samples into unbroken runs. Two samples are joined if they are within the `gapMs` of either. Totals that lack
 * a node are not joined to complete ones, because the step between them never happened.
 */
function runs(samples) {
  const found = [];
  for (const sample of samples) {
    const previous = found.at(-1)?.at(-1);
    if (!previous || !areNear(previous, sample) || sample.isPartial !== previous.isPartial) found.push([]);
    found.at(-1).push(sample);
  }
  return found;
}

/** The periods in which a node was away. Each reaches to the samples beside it, so that it leaves no hole. */
function faults(samples) {
  const found = [];
  samples.forEach((sample, index) => {
    if (!sample.isFault) return;
    const [from, to] = [samples[index - 1], samples[index + 1]].map((other) =>
      (other && areNear(other, sample) ? other : sample).time);
    if (found.length && found.at(-1).to >= from) found.at(-1).to = to;
    else found.push({ from, to });
  });
  return found;
}

export class Chart {
  #view = { samples: [], now: 0, spanMs: 1 };
  #cursor = null;
  #left = 0;

  /**
   * `series` lists `{name, color, value(totals), hidesZero}`. `ticks(highest)` lays out the vertical axis, `tick`
   * labels it, and `format` writes values in the legend. `idle` is shown while there is nothing to draw.
   */
  constructor(parent, options) {
    this.options = options;
    const label = `${parent.querySelector("h2").textContent} chart. The arrow keys select a time.`;
    this.plot = html("div", { class: "plot", tabindex: 0, role: "img", "aria-label": label });
    this.legend = html("ul", { class: "legend" });
    parent.append(this.plot, this.legend);
    this.plot.addEventListener("pointermove", (event) => this.#point(event));
    this.plot.addEventListener("keydown", (event) => this.#step(event));
    for (const type of ["pointerleave", "blur"]) this.plot.addEventListener(type, () => this.#select(null));
    new ResizeObserver(() => this.#draw()).observe(this.plot);
  }

  show(history, now, spanMs) {
    this.#view = { samples: history.filter((sample) => sample.time >= now - spanMs), now, spanMs };
    if (!this.#view.samples.includes(this.#cursor)) this.#cursor = null;
    this.#draw();
  }

  #select(sample) {
    this.#cursor = sample;
    this.#draw();
  }

  #point(event) {
    const { samples, now, spanMs } = this.#view;
    const box = this.plot.getBoundingClientRect();
    const time = now - (spanMs * (box.right - MARGIN.right - event.clientX)) / (box.width - MARGIN.right - this.#left);
    this.#select(samples.find((sample) => sample.time >= time - 500) ?? samples.at(-1));
  }

  #step(event) {
    const { samples } = this.#view;
    const index = this.#cursor ? samples.indexOf(this.#cursor) : samples.length;
    const moves = { ArrowLeft: Math.max(0, index - 1), ArrowRight: index + 1, Home: 0, Escape: samples.length };
    if (!(event.key in moves)) return;
    event.preventDefault();
    this.#select(samples[moves[event.key]]);
  }

  #draw() {
    const { clientWidth: width, clientHeight: height } = this.plot;
    if (!width) return;
    const { series, format, tick = format, idle } = this.options;
    const { samples, now, spanMs } = this.#view;
    const values = series.flatMap(({ value }) => samples.map(({ totals }) => value(totals))).filter((v) => v != null);
    const levels = this.options.ticks(Math.max(0, ...values));
    const left = (this.#left = 10 + LABEL_CHARACTER_PX * Math.max(...levels.map((level) => tick(level).length)));
    const [right, bottom] = [width - MARGIN.right, height - MARGIN.bottom];
    const x = (time) => (right - ((right - left) * (now - time)) / spanMs).toFixed(1);
    const y = (value) => (bottom - ((bottom - MARGIN.top) * value) / levels.at(-1)).toFixed(1);
    const text = (atX, atY, anchor, content) => svg("text", { x: atX, y: atY, "text-anchor": anchor }, content);
    const ago = (ms) => (spanMs > 60000 ? `${ms / 60000} min ago` : `${ms / 1000} s ago`);
    const cursor = this.#cursor;

    const lines = series.map(({ color, value, hidesZero }) => {
      if (hidesZero && !samples.some(({ totals }) => value(totals))) return null;
      const paths = runs(samples.filter((sample) => value(sample.totals) != null)).map((run) => {
        const line = `M${run.map((sample) => `${x(sample.time)},${y(value(sample.totals))}`).join("L")}h0`;
        const area = `${line}V${bottom}H${x(run[0].time)}Z`;
        if (run[0].isPartial) return svg("path", { class: "line partial", d: line });
        return [svg("path", { class: "area", d: area }), svg("path", { class: "line", d: line })];
      });
      const selected = cursor && value(cursor.totals);
      const dot = selected != null && svg("circle", { cx: x(cursor.time), cy: y(selected), r: 3.5 });
      return svg("g", { class: color }, paths, dot);
    });
    const bands = faults(samples).map((period) => {
      const [from, to] = [Number(x(period.from)), Number(x(period.to))];
      return svg("path", { class: "lacking", d: `M${from - 1},${MARGIN.top}H${to + 1}V${bottom}H${from - 1}Z` });
    });
    render(this.plot, svg("svg", {},
      bands,
      levels.map((level) => [
        svg("path", { class: "grid", d: `M${left},${y(level)}H${right}` }),
        text(left - 8, Number(y(level)) + 4, "end", tick(level)),
      ]),
      text(left, height - 4, "start", ago(spanMs)),
      text((left + right) / 2, height - 4, "middle", cursor ? clock(cursor.time) : ago(spanMs / 2)),
      text(right, height - 4, "end", "now"),
      cursor && svg("path", { class: "cursor", d: `M${x(cursor.time)},${MARGIN.top}V${bottom}` }),
      lines.reverse()),
    !values.length && html("span", { class: "idle" }, idle ?? "No data"));

    const totals = (cursor ?? samples.at(-1))?.totals;
    render(this.legend, series.map(({ name, color, value }) =>
      html("li", {}, html("i", { class: `swatch ${color}` }), name, html("b", {}, format(totals && value(totals))))),
    bands.length > 0 && html("li", {}, html("i", { class: "swatch lacking" }), "A node was away"),
    samples.some((sample) => sample.isPartial) && html("li", {}, "Dashed: lacks a restarted or unreachable node"));
  }
}
