// Charts on the run's time axis: faults, calls, each node's view, and the replicas of a key.

const SPAN = Math.max(run.end - run.begin, 0.001);
const share = (at) => Math.min(1, Math.max(0, (at - run.begin) / SPAN));
const extent = (begin, end) => ({ left: percent(share(begin)), width: percent(share(end) - share(begin)) });
const periodText = (period) => `${time(period.begin)} to ${time(period.end)}: ${period.text}`;

function drawChart(container, tracks) {
  const shades = run.faults.map((each) => element("i", { style: extent(each.begin, each.end) }));
  container.replaceChildren(element("div", { class: "shades" }, shades), ...tracks, axis());
}

function track(name, attributes, ...marks) {
  const plot = element("div", { ...attributes, class: `plot ${attributes.class ?? ""}` }, ...marks);
  return element("div", { class: "track" }, element("div", { class: "name" }, name), plot);
}

function heading(text, remark) {
  return element("h3", { class: "group" }, text, " ", element("small", {}, remark));
}

function axis() {
  const power = 10 ** Math.floor(Math.log10(SPAN / 7));
  const step = [1, 2, 5, 10].map((each) => each * power).find((each) => SPAN / each <= 7);
  const ticks = [];
  for (let count = Math.ceil(run.begin / step); count * step <= run.end; count++) {
    const label = `${Number((count * step).toFixed(4))} s`;
    const place = share(count * step);
    ticks.push(element("span", { class: place > 0.94 ? "end" : "", style: { left: percent(place) } }, label));
  }
  return track("", { class: "axis", "aria-hidden": "true" }, ticks);
}

function bar(period, className, style = {}) {
  const attributes = { class: `bar ${className}`, title: periodText(period) };
  const placed = { ...extent(period.begin, period.end), ...style };
  return element("div", { ...attributes, style: placed }, element("span", { class: period.text.length > 3 ? "long" : "" }, period.text));
}

/** Faults share a track unless they overlap. */
function faultTracks() {
  const tracks = [];
  run.faults.forEach((fault, index) => {
    const free = tracks.find((each) => each.at(-1).end <= fault.begin) ?? tracks[tracks.push([]) - 1];
    free.push({ ...fault, text: run.faults.length > 1 ? `${index + 1}: ${fault.text}` : fault.text });
  });
  return tracks.map((faults, index) => track(index ? "" : "Faults", {}, faults.map((each) => bar(each, "fault"))));
}

function clientTracks(client, openCall) {
  const own = calls.filter((call) => call.client === client);
  const merges = run.merges.map((each) => calls[each]).filter((call) => call.client === client);
  const tally = run.tallies[client];
  const flaws = run.flaws.filter((flaw) => tally[flaw]);
  const summary = `${number(tally.calls)} ${tally.calls === 1 ? "call" : "calls"}`;
  return [
    heading(client.startsWith("client") ? client : `Client ${client}`, flaws.length ? summary : `${summary}, none failed, stale or slow`),
    latencyTrack(own),
    ...flaws.map((flaw) => flawTrack(client, flaw, own.filter((call) => call.flaws.includes(flaw)), openCall)),
    ...(merges.length ? [markTrack(client, "merge", `${number(merges.length)} merged`, merges, openCall)] : []),
  ];
}

/** The scale is logarithmic, and the same for all clients. */
const LATENCIES = (() => {
  const logs = calls.filter((call) => call.took > 0).map((call) => Math.log10(call.took));
  const low = Math.floor(Math.max(-4, Math.min(-3, ...logs)));
  return { low, high: Math.max(-1, ...logs) };
})();

function latencyTrack(own) {
  const { low, high } = LATENCIES;
  const height = (seconds) => 94 - (88 * (Math.max(low, Math.log10(seconds)) - low)) / (high - low);
  const namespace = "http://www.w3.org/2000/svg";
  const picture = document.createElementNS(namespace, "svg");
  picture.setAttribute("viewBox", "0 0 1000 100");
  picture.setAttribute("preserveAspectRatio", "none");
  for (const flaw of [undefined, ...run.flaws.toReversed()]) {
    const dots = own.filter((call) => call.flaws[0] === flaw && call.took >= 0);
    const path = picture.appendChild(document.createElementNS(namespace, "path"));
    path.setAttribute("class", flaw ?? "plain");
    path.setAttribute("d", dots.map((each) => `M${1000 * share(each.begin)} ${height(each.took)}h.001`).join(""));
  }
  const marks = [0.001, 10 ** Math.floor(high)].map((seconds) =>
    element("span", { class: "level", style: { top: `${height(seconds)}%` } }, element("span", {}, duration(seconds))),
  );
  return track("latency", { class: "latency", role: "img", "aria-label": "The latency of each call" }, marks, picture);
}

function flawTrack(client, flaw, flawed, openCall) {
  return markTrack(client, flaw, `${number(run.tallies[client][flaw])} ${FLAW_NAMES[flaw]}`, flawed, openCall);
}

function markTrack(client, kind, name, marked, openCall) {
  const marks = marked.map((call) => {
    const style = extent(call.begin, call.begin + Math.max(0, call.took));
    return button({ class: `mark ${kind}`, title: callText(call), style }, (event) => openCall(call, event.currentTarget));
  });
  const hint = kind === "slow" ? `over ${duration(run.slow)}` : name;
  const label = element("span", { class: `tinted ${kind}`, title: hint }, name);
  const made = track(label, { class: "marks", role: "toolbar", "aria-label": `Client ${client}: ${name}` }, marks);
  rove(made, marks);
  made.addEventListener("pointermove", (event) => raiseNearest(marks, event.clientX));
  return made;
}

/** Marks overlap, so the one whose center is nearest to the pointer comes to the front. */
function raiseNearest(marks, x) {
  const distances = marks.map((mark) => mark.getBoundingClientRect()).map((box) => Math.abs(box.left + box.width / 2 - x));
  const nearest = distances.indexOf(Math.min(...distances));
  marks.forEach((mark, index) => mark.classList.toggle("nearest", index === nearest));
}

function drawOverview(openCall) {
  drawChart(byId("overview"), [
    ...faultTracks(),
    ...run.clients.flatMap((client) => clientTracks(client, openCall)),
    heading("Each node's view of the members", "by gossip"),
    ...run.nodes.map((node) => track(node, {}, run.views[node].map((each) => bar(each, each.state)))),
  ]);
  const views = run.nodes.flatMap((node) => run.views[node].map((each) => ({ ...each, text: `${node}: ${each.text}` })));
  const periods = [...run.faults, ...views].sort((first, second) => first.begin - second.begin);
  byId("overview-text").replaceChildren(...periods.map((each) => element("li", {}, periodText(each))));
}

/** Shows what each replica held. A click on it leads to the change. */
function drawReplicas(key, rows, colorOf, select) {
  const changes = rows.filter((row) => row.kind === "replica");
  const nodes = run.nodes.filter((node) => key.owners.includes(node) || changes.some((row) => row.hosts.includes(node)));
  const last = rows.length < key.events ? rows.at(-1).at : run.end;
  const tracks = nodes.map((node) => {
    const own = changes.filter((row) => row.hosts.includes(node));
    const bars = own.map((row, index) => {
      if (!row.values.length || row.at > run.end) return null;
      const period = { begin: row.at, end: own[index + 1]?.at ?? last, text: row.label };
      const made = bar(period, "value", { background: stripes(row.values.map(colorOf), "bottom") });
      made.addEventListener("click", () => select(row));
      return made;
    });
    return track(node, {}, bars);
  });
  const cursor = element("div", { class: "shades" }, element("b", { id: "cursor" }));
  drawChart(byId("replicas"), [...tracks, cursor]);
  byId("replicas").hidden = !changes.length;
}

function moveCursor(at) {
  byId("cursor").style.left = percent(share(at));
}

function stripes(colors, direction) {
  const stops = colors.map((each, index) => `${each} ${percent(index / colors.length)} ${percent((index + 1) / colors.length)}`);
  return `linear-gradient(to ${direction}, ${stops.join(", ")})`;
}
