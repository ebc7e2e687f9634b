// Helpers that format numbers and build DOM elements.

const NONE = "–";
const count = (n) => (n == null ? NONE : Math.round(n).toLocaleString("en"));
const short = (n) => String(n >= 100 ? Math.round(n) : Number(n.toPrecision(2)));
const rate = (n) => (n != null && n < 10 ? short(n) : count(n));
const some = (n, one, many = one + "s") => `${count(n)} ${n === 1 ? one : many}`;
const sum = (rows, of) => rows.reduce((total, row) => total + (of(row) ?? 0), 0);
const capital = (text) => text.replace(/^(?!etcd)[a-z]/, (first) => first.toUpperCase());
const sentence = (text) => capital(text).replace(/\.?\s*$/, ".");

function bytes(n) {
  if (n == null) return NONE;
  const power = Math.min(5, Math.floor(Math.log2(n || 1) / 10));
  return `${short(n / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

function micros(us) {
  if (us == null) return NONE;
  return us < 1e3 ? `${short(us)} µs` : us < 1e6 ? `${short(us / 1e3)} ms` : `${short(us / 1e6)} s`;
}

function span(s) {
  const [size, unit] = [[86400, "d"], [3600, "h"], [60, "min"]].find(([size]) => s >= 2 * size) ?? [1, "s"];
  return `${Math.floor(s / size)} ${unit}`;
}

/** "Node 3 is" or "Nodes 3 and 4 are", with ten ids at most. */
function named(word, rows, one, many) {
  const shown = rows.slice(0, 10).map((row) => String(row.id));
  const ids = new Intl.ListFormat("en").format(rows.length > 10 ? [...shown, `${rows.length - 10} more`] : shown);
  return rows.length === 1 ? `${word} ${ids} ${one}` : `${word}s ${ids} ${many}`;
}

const $ = (id) => document.getElementById(id);
const present = (children) => children.flat(Infinity).filter((child) => child != null && child !== false);

/** An element such as "td.number". Strings among the children become text, never markup. */
function el(what, attributes, ...children) {
  const [tag, ...classes] = what.split(".");
  const isSvg = ["svg", "path", "line"].includes(tag);
  const made = isSvg ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  made.classList.add(...classes.filter(Boolean));
  for (const [name, value] of Object.entries(attributes ?? {})) made.setAttribute(name, value);
  made.append(...present(children));
  return made;
}

/** Text in which backticks enclose commands. */
const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? el("code", null, part) : part));
const term = (about, text) => el("a.term", { href: `#about-${about}` }, text);

/** Gives `parent` these children by changing only what differs, so that focus, selection and a screen reader stay in place. */
function fill(parent, ...children) {
  const wanted = present(children).map((child) => (child instanceof Node ? child : new Text(child)));
  wanted.forEach((fresh, at) => {
    const old = parent.childNodes[at];
    if (!old) parent.append(fresh);
    else if (old.isEqualNode(fresh)) return;
    else if (old.nodeName !== fresh.nodeName) old.replaceWith(fresh);
    else if (old instanceof Text) old.data = fresh.data;
    else {
      for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of fresh.attributes) old.setAttribute(name, value);
      fill(old, [...fresh.childNodes]);
    }
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}
