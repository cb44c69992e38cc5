"use strict";
// The run's data, and helpers. Text from the run only ever becomes a text node or an attribute's value.

const byId = (id) => document.getElementById(id);
const run = JSON.parse(byId("data").textContent);

const FLAW_NAMES = { harmed: "lost or twice", stale: "stale", missed: "missed", failed: "failed", conflict: "conflict", slow: "slow" };

/** The calls, in the order in which they began. `took` is negative if it is not known. */
const calls = run.calls.map(([begin, took, key, bits, ...texts], number) => {
  const [client, action, outcome, marks, why] = texts.map((each) => run.strings[each]);
  const flaws = run.flaws.filter((_, bit) => bits & (1 << bit));
  return { number, begin, took, key: run.keys[key], flaws, client, action, outcome, marks, why };
});

/** Returns the events of a key that has a diagram. */
function rowsOf(key) {
  return key.rows.map(([at, call, ...texts]) => {
    const [traits, hosts, target, label, text, why, values] = texts.map((each) => run.strings[each]);
    const lists = { traits: split(traits, " "), hosts: split(hosts, "\n"), values: split(values, "\n") };
    return { at, call: calls[call], kind: lists.traits[0], target, label, text, why, ...lists };
  });
}

function split(text, separator) {
  return text ? text.split(separator) : [];
}

/** Creates an element. `style` is set through the CSSOM, which the content security policy allows. */
function element(tag, { style = {}, on = {}, ...attributes } = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  for (const [name, value] of Object.entries(style)) made.style.setProperty(name, value);
  for (const [name, listener] of Object.entries(on)) made.addEventListener(name, listener);
  made.append(...children.flat().filter(Boolean));
  return made;
}

function button(attributes, click, ...children) {
  return element("button", { type: "button", ...attributes, on: { click } }, ...children);
}

/** Makes some buttons one tab stop, within which the arrow keys move. */
function rove(container, buttons) {
  buttons.forEach((each, index) => (each.tabIndex = index ? -1 : 0));
  container.onkeydown = (event) => {
    const index = buttons.indexOf(event.target);
    const moves = { ArrowLeft: index - 1, ArrowUp: index - 1, ArrowRight: index + 1, ArrowDown: index + 1 };
    const next = buttons[{ ...moves, Home: 0, End: buttons.length - 1 }[event.key]];
    if (index < 0 || !next || hasModifier(event)) return;
    event.preventDefault();
    buttons[index].tabIndex = -1;
    next.tabIndex = 0;
    next.focus();
  };
}

function hasModifier(event) {
  return event.altKey || event.ctrlKey || event.metaKey;
}

const number = (count) => count.toLocaleString("en");
const time = (seconds) => `${seconds.toFixed(3)} s`;
const percent = (share) => `${(100 * share).toFixed(3)}%`;

function duration(seconds) {
  return seconds < 0.9995 ? `${Number((1000 * seconds).toPrecision(3))} ms` : `${Number(seconds.toFixed(2))} s`;
}

function resultText(call) {
  const took = call.took < 0 ? "" : ` in ${duration(call.took)}`;
  return `→ ${call.outcome}${took}${call.marks ? ` (${call.marks})` : ""}`;
}

function callText(call) {
  return `${time(call.begin)}, ${call.client} on ${call.key.name}: ${call.action} ${resultText(call)}`;
}
