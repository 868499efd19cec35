// Builds and updates elements. Strings only ever become text, never markup.

import { UNKNOWN } from "./format.js";

/** @typedef {Node | string} Content */

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * @param {string} tag
 * @param {Record<string, string | number>} attributes those that begin with `--` are CSS variables
 * @param {Content[]} children
 */
export function element(tag, attributes, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("--")) made.style.setProperty(name, String(value));
    else made.setAttribute(name, String(value));
  }
  made.append(...children);
  return made;
}

/**
 * Replaces only what differs, so that focus and selected text survive, and screen readers repeat nothing.
 * @param {Element} parent
 * @param {Content[]} children
 */
export function update(parent, ...children) {
  const before = [...parent.childNodes];
  children.forEach((child, at) => {
    const [old, fresh] = [before[at], typeof child === "string" ? new Text(child) : child];
    if (!old) parent.append(fresh);
    else if (old.isEqualNode(fresh)) return;
    else if (old instanceof Element && old.cloneNode().isEqualNode(fresh.cloneNode())) update(old, ...fresh.childNodes);
    else old.replaceWith(fresh);
  });
  before.slice(children.length).forEach((old) => old.remove());
}

/** @param {string} text with code in backquotes */
export const prose = (text) => text.split("`").map((part, at) => (at % 2 ? element("code", {}, part) : part));

/** @param {string} reason */
export const empty = (reason) => element("p", { class: "empty" }, ...prose(reason));

/** @param {Content[]} children */
export const span = (...children) => element("span", {}, ...children);

/** @param {string} text */
export const faint = (text) => element("span", { class: "faint" }, text);

/** @param {string} colour the name of a CSS variable */
export const dot = (colour) => element("span", { class: "dot", "--colour": `var(${colour})` });

/** @type {(text: string, share: number) => HTMLElement} */
export const withBar = (text, share) => span(text, element("span", { class: "bar", "--share": share || 0 }));

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => string | number | undefined} value what it is sorted by
 * @property {(value: any, row: Row) => Content} [show]
 */

/** @type {Map<string, {title: string, descends: boolean}>} The order that the user has chosen for each table. */
const orders = new Map();
const collator = new Intl.Collator("en", { numeric: true });

/** @type {(a: string | number | undefined, b: string | number | undefined) => number} */
export const compare = (a = -1, b = -1) =>
  typeof a === "number" && typeof b === "number" ? a - b : collator.compare(String(a), String(b));

/**
 * Shows a table that its headers sort. Columns without any value are left out.
 * @template Row
 * @param {string} id
 * @param {Row[]} rows
 * @param {string} ifEmpty
 * @param {Column<Row>[]} all
 */
export function showTable(id, rows, ifEmpty, all) {
  const box = byId(id);
  if (!rows.length) return update(box, empty(ifEmpty));
  const columns = all
    .filter(({ value }) => rows.some((row) => value(row) !== undefined))
    .map((column) => ({ ...column, kind: rows.some((row) => typeof column.value(row) === "number") ? "number" : "text" }));
  const order = orders.get(id);
  const by = columns.find(({ title }) => title === order?.title);
  const sorted = by ? [...rows].sort((a, b) => compare(by.value(a), by.value(b)) * (order?.descends ? -1 : 1)) : rows;

  const head = columns.map((column) => {
    const cell = element("th", { scope: "col", class: column.kind }, element("button", { type: "button" }, column.title));
    if (column === by) cell.setAttribute("aria-sort", order?.descends ? "descending" : "ascending");
    return cell;
  });
  const body = sorted.map((row) => {
    const cells = columns.map(({ value, show = String, kind }) =>
      element("td", { class: kind }, value(row) === undefined ? faint(UNKNOWN) : show(value(row), row)));
    return element("tr", {}, ...cells);
  });
  update(box, element("table", {}, element("thead", {}, element("tr", {}, ...head)), element("tbody", {}, ...body)));

  box.onclick = ({ target }) => {
    const at = /** @type {Element} */ (target).closest("th")?.cellIndex;
    if (at === undefined) return;
    const column = columns[at];
    orders.set(id, { title: column.title, descends: column === by ? !order?.descends : column.kind === "number" });
    showTable(id, rows, ifEmpty, all);
    box.querySelectorAll("button")[at].focus();
  };
}
