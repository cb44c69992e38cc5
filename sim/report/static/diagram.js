// The message diagram of one key: a lane for each client and node, and a row for each event.

const COLORS = 8;
const ALL_LANES_UP_TO = 12;
const NO_VALUES = ["deleted", "no value"];

class Diagram {
  /** `onSelect` is called with each row that becomes the selected one. */
  constructor(box, key, onSelect) {
    this.box = box;
    this.key = key;
    this.onSelect = onSelect;
    this.rows = rowsOf(key);
    this.findings = this.rows.filter((row) => row.why || (row.kind === "result" && isFinding(row.call)));
    this.lanes = lanesOf(this.rows);
    this.colors = new Map();
    this.selected = null;
    this.draw();
    box.onkeydown = (event) => this.press(event);
  }

  colorOf = (value) => {
    if (NO_VALUES.includes(value)) return "var(--no-value)";
    if (!this.colors.has(value)) this.colors.set(value, `var(--value-${this.colors.size % COLORS})`);
    return this.colors.get(value);
  };

  place(host) {
    return (this.lanes.indexOf(host) + 0.5) / this.lanes.length;
  }

  draw() {
    const holdings = new Map();
    const absent = new Set();
    let lifelines = this.lifelines(holdings, absent);
    this.rows.forEach((row, index) => {
      for (const host of row.hosts) {
        if (row.kind === "replica") holdings.set(host, row.values);
        if (row.kind === "process") absent[row.label === "up" ? "delete" : "add"](host);
      }
      if (row.kind === "replica" || row.kind === "process") lifelines = this.lifelines(holdings, absent);
      row.element = this.drawRow(row, index, lifelines);
    });
    this.box.style.setProperty("--lanes", this.lanes.length);
    this.box.replaceChildren(this.drawHead(), ...this.rows.map((row) => row.element));
  }

  /** The lanes are a background, which saves an element for each lane of each row. */
  lifelines(holdings, absent) {
    const layers = this.lanes.map((host) => {
      const values = holdings.get(host) ?? [];
      const plain = absent.has(host) ? ["var(--absent)"] : ["var(--edge)"];
      const width = values.length ? 5 * Math.min(values.length, 3) + 1 : absent.has(host) ? 9 : 1;
      const left = `calc(${percent(this.place(host))} + ${(this.place(host) - 0.5) * width}px)`;
      return `${stripes(values.length ? values.map(this.colorOf) : plain, "right")} ${left} 0 / ${width}px 100% no-repeat`;
    });
    return layers.join(", ");
  }

  drawHead() {
    const role = (host) => (this.key.owners.includes(host) ? "owner" : run.nodes.includes(host) ? "node" : "client");
    const names = this.lanes.map((host) =>
      element("span", { class: role(host), title: host }, element("b", {}, host), element("small", {}, role(host))),
    );
    return element("div", { class: "row head", "aria-hidden": "true" }, element("time"), element("div", { class: "lanes" }, names));
  }

  drawRow(row, index, lifelines) {
    const flaw = row.kind === "result" ? row.call?.flaws[0] : row.why && "conflict";
    const who = row.kind === "fault" ? row.label : row.hosts.join(" ") + (row.target ? ` → ${row.target}` : "");
    const figures = row.target ? [this.arrow(row)] : row.hosts.map((host) => this.chip(row, host));
    return element(
      "div",
      {
        id: `event-${index}`,
        role: "option",
        class: ["row", ...row.traits.map((each) => `is-${each}`), flaw ? `flawed ${flaw}` : ""].join(" "),
        on: { click: () => this.select(row, { scrolls: false }) },
      },
      element("time", {}, time(row.at)),
      element("div", { class: "lanes", "aria-hidden": "true", style: { background: lifelines } }, figures),
      element(
        "div",
        { class: "text" },
        element("p", {}, element("b", {}, who), " ", textOf(row)),
        row.why && element("p", { class: "why" }, element("b", {}, "Why: "), row.why),
      ),
    );
  }

  /** An arrow that does not arrive stops short of its target. */
  arrow(row) {
    const from = this.place(row.hosts[0]);
    const to = this.place(row.target);
    const end = row.traits.includes("delivered") ? to : to - Math.sign(to - from) * (0.3 / this.lanes.length);
    const style = { left: percent(Math.min(from, end)), width: percent(Math.abs(end - from)) };
    return element("span", { class: `arrow ${to > from ? "right" : "left"}`, style }, element("span", {}, row.label));
  }

  chip(row, host) {
    const place = this.place(host);
    const room = Math.min(2 * place, 2 - 2 * place, (row.hosts.length > 1 ? 0.98 : 3) / this.lanes.length);
    const style = { left: percent(place), "max-width": percent(room) };
    if (row.values.length) style.background = stripes(row.values.map(this.colorOf), "right");
    return element("span", { class: row.values.length ? "chip value" : "chip", style }, row.label);
  }

  select(row, { scrolls = true, centers = true } = {}) {
    for (const each of this.box.querySelectorAll(".related")) each.classList.remove("related");
    for (const each of row.call ? this.rows : []) if (each.call === row.call) each.element.classList.add("related");
    this.selected?.element.removeAttribute("aria-selected");
    this.selected = row;
    row.element.setAttribute("aria-selected", "true");
    this.box.setAttribute("aria-activedescendant", row.element.id);
    if (scrolls) this.reveal(centers);
    this.onSelect(row);
  }

  /** Scrolls only the diagram. What led to an event is above it, so that gets more room. */
  reveal(centers) {
    const { offsetTop, offsetHeight } = this.selected.element;
    const lowest = offsetTop - this.box.firstChild.offsetHeight;
    const highest = offsetTop + offsetHeight - this.box.clientHeight;
    const wanted = centers ? highest + 0.25 * this.box.clientHeight : this.box.scrollTop;
    this.box.scrollTop = Math.min(lowest, Math.max(highest, wanted));
  }

  /** Returns the first explained finding, or else the first sign of trouble. */
  opening() {
    const isTrouble = (row) => ["dropped", "delayed", "hint", "repair"].some((each) => row.traits.includes(each));
    return this.findings.find((row) => row.why) ?? this.findings[0] ?? this.rows.find(isTrouble) ?? this.rows[0];
  }

  /** Returns the finding after the selected row, or with a negative direction before it. */
  neighbor(direction) {
    const index = this.rows.indexOf(this.selected);
    const beyond = (row) => (this.rows.indexOf(row) - index) * direction > 0;
    return direction > 0 ? this.findings.find(beyond) : this.findings.findLast(beyond);
  }

  press(event) {
    const moves = { ArrowUp: -1, ArrowDown: 1, PageUp: -15, PageDown: 15, Home: -Infinity, End: Infinity };
    const direction = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (hasModifier(event) || !(direction || moves[event.key])) return;
    event.preventDefault();
    if (direction) return this.step(direction);
    const visible = this.rows.filter((row) => row.element.offsetParent);
    const index = visible.indexOf(this.selected) + moves[event.key];
    this.select(visible[Math.max(0, Math.min(visible.length - 1, index))], { centers: false });
  }

  step(direction) {
    const finding = this.neighbor(direction);
    if (finding) this.select(finding);
  }
}

/** Only the arrow after a call's action is redrawn, because a value may hold one too. */
function textOf(row) {
  const head = `${row.call?.action} -> `;
  return row.text.startsWith(head) ? `${row.call.action} → ${row.text.slice(head.length)}` : row.text;
}

/** A write that loses to a concurrent one is a finding where the two meet. */
function isFinding(call) {
  return Boolean(call?.flaws.some((flaw) => flaw !== "conflict"));
}

/** Of a large cluster, only the hosts that take part get a lane. */
function lanesOf(rows) {
  const active = new Set(rows.flatMap((row) => [...row.hosts, row.target]).filter(Boolean));
  const all = [...new Set([...run.clients, ...[...active].filter((host) => !run.nodes.includes(host)), ...run.nodes])];
  return all.length <= ALL_LANES_UP_TO ? all : all.filter((host) => active.has(host));
}
