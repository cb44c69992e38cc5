// Builds and updates elements. Strings always become text nodes, so no data is ever parsed as markup.

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...present(children));
  return element;
}

const present = (children) => children.flat(Infinity).filter((child) => child != null && child !== false);

export const byId = (id) => document.getElementById(id);

export const html = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);

export const svg = (tag, attributes = {}, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/** Give `parent` these children. Existing nodes are changed in place, which keeps the focus and selected text. */
export function render(parent, ...children) {
  const wanted = present(children).map((child) => (child instanceof Node ? child : new Text(child)));
  wanted.forEach((node, index) => {
    const existing = parent.childNodes[index];
    if (!existing) parent.append(node);
    else if (existing.nodeName !== node.nodeName) existing.replaceWith(node);
    else if (!existing.isEqualNode(node)) update(existing, node);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

function update(existing, node) {
  if (node instanceof Text) {
    existing.data = node.data;
    return;
  }
  for (const name of existing.getAttributeNames()) if (!node.hasAttribute(name)) existing.removeAttribute(name);
  for (const { name, value } of node.attributes) existing.setAttribute(name, value);
  render(existing, ...node.childNodes);
}

export const badge = (tone, text) => html("span", { class: `badge ${tone}` }, text);

export const empty = (title, text) => html("p", { class: "empty" }, html("strong", {}, title), text);

export const facts = (pairs) =>
  Object.entries(pairs).map(([name, value]) => html("div", {}, html("dt", {}, name), html("dd", {}, value)));

export const bar = (fraction) =>
  svg("svg", { class: "bar", "aria-hidden": true },
    svg("rect", { width: `${Math.min(100, 100 * fraction || 0).toFixed(1)}%`, height: "100%" }));

/** A table whose rows are arrays of cells. Narrow windows stack the cells and label them from `data-label`. */
export function table(columns, rows) {
  const cell = (content, index) =>
    index ? html("td", { "data-label": columns[index] }, content) : html("th", { scope: "row" }, content);
  return html("table", {},
    html("thead", {}, html("tr", {}, columns.map((name) => html("th", { scope: "col" }, name)))),
    html("tbody", {}, rows.map((row) => html("tr", {}, row.map(cell)))));
}
