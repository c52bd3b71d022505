// Shows the JSON of `/health`. The host judges; this script only counts, groups and sorts.
// Names and reasons come from users, so they enter the page only as text nodes and properties.

const REFRESH_MS = 1000;
const TIMEOUT_MS = 5000;
const ROWS_PER_PAGE = 50;
/** Entries of a list of troubles or moves that are shown until the viewer asks for all. */
const ENTRIES_SHOWN = 6;
const NAMES_SHOWN = 3;
/** Colours, the most urgent first. */
const TONES = ["bad", "warn", "busy", "good"];
/** The signs, and the stroke through a silent copy, are for viewers who cannot tell the colours. */
const STANDINGS = {
  live: { tone: "good", sign: "" },
  catching_up: { tone: "busy", sign: "↑" },
  stalled: { tone: "warn", sign: "!" },
  silent: { tone: "bad", sign: "" },
};

const collator = new Intl.Collator("en", { numeric: true });
const byId = (id) => document.getElementById(id);
const number = (value) => value.toLocaleString("en");
const counted = (count, one, many = `${one}s`) => `${number(count)} ${count === 1 ? one : many}`;
const byTone = (one, other) => TONES.indexOf(one.tone) - TONES.indexOf(other.tone);

/** Last answer of the host, and its time. */
let health;
let answeredAt;
/** All its logs with that of the catalog, the most urgent first. */
let logs = [];
const choice = { host: null, page: 0, expanded: new Set() };

function element(tag, className, ...children) {
  const made = document.createElement(tag);
  made.className = className;
  made.append(...children.filter(Boolean));
  return made;
}

function button(className, action, ...children) {
  return Object.assign(element("button", className, ...children), { onclick: action });
}

/** Replaces only the children that differ, so that the others keep their selection and focus. */
function fill(id, children) {
  const parent = byId(id);
  children.forEach((child, index) => {
    const present = parent.children[index];
    if (!present) parent.append(child);
    else if (!present.isEqualNode(child)) present.replaceWith(child);
  });
  while (parent.children.length > children.length) parent.lastChild.remove();
}

/** Fills a list with its first entries, and hides its section if there are none. */
function fillList(id, entries, show) {
  const shown = choice.expanded.has(id) ? entries : entries.slice(0, ENTRIES_SHOWN);
  const items = shown.map(show);
  if (entries.length > ENTRIES_SHOWN) {
    const toggle = () => {
      if (!choice.expanded.delete(id)) choice.expanded.add(id);
      render();
    };
    const label = shown === entries ? "Show fewer" : `Show all ${number(entries.length)}`;
    items.push(element("li", "", button("link", toggle, label)));
  }
  fill(id, items);
  byId(id).parentElement.hidden = entries.length === 0;
}

function stateOf(log) {
  if (!log.serves) return { tone: "bad", state: "no writes" };
  if (log.live_copies < log.wanted_copies) return { tone: "warn", state: "lacks copies" };
  if (log.changing) return { tone: "busy", state: "moving" };
  if (log.unmet.some(({ goal }) => goal !== "leader")) return { tone: "warn", state: "waiting" };
  return { tone: "good", state: "ok" };
}

function verdict() {
  const stopped = logs.filter((log) => !log.serves).length;
  if (stopped > 0) {
    const title = `${counted(stopped, "log takes", "logs take")} no writes`;
    return { tone: "bad", title, text: "The reasons are below." };
  }
  if (health.settled) {
    return { tone: "good", title: "Healthy", text: "All logs serve, and have their copies." };
  }
  if (health.problems.length > 0 || logs.some((log) => log.tone === "warn")) {
    const text = "All logs serve, but not all goals are met.";
    return { tone: "warn", title: "Needs attention", text };
  }
  return { tone: "busy", title: "Moving copies", text: "All logs serve meanwhile." };
}

function renderSummary() {
  const { tone, title, text } = verdict();
  document.title = `${title} · Quorate`;
  byId("summary").className = `card ${tone}`;
  fill("verdict", [element("h1", "", title), element("p", "", text)]);
  const share = (all, counts) => `${number(all.filter(counts).length)} of ${number(all.length)}`;
  const figures = {
    "hosts heard": share(health.hosts, (host) => host.heard),
    "logs serve": share(logs, (log) => log.serves),
    "have all copies": share(logs, (log) => log.live_copies >= log.wanted_copies),
    moving: number(logs.filter((log) => log.moving_to).length),
  };
  const figure = ([label, value]) =>
    element("div", "", element("dt", "", label), element("dd", "", value));
  fill("figures", Object.entries(figures).map(figure));
}

/** Lists each reason once: one dead host gives hundreds of logs the same. */
function renderReasons() {
  const troubles = new Map(health.problems.map((why) => [why, { why, tone: "warn", logs: [] }]));
  const notes = health.notes.map((why) => ({ why, tone: "busy", logs: [] }));
  for (const log of logs) {
    for (const { goal, why } of log.unmet) {
      // The cluster sees to these by itself, and the row of the log says so.
      const isUnderWay = goal === "leader" || log.moving_to || log.tone === "busy";
      if (isUnderWay && goal !== "service") continue;
      const tone = goal === "service" ? "bad" : "warn";
      if (!troubles.has(why)) troubles.set(why, { why, tone, logs: [] });
      troubles.get(why).logs.push(log);
    }
  }
  fillList("troubles", [...troubles.values()].sort(byTone), reasonItem);
  fillList("notes", notes, reasonItem);
}

function reasonItem({ why, tone, logs }) {
  const item = element("li", tone, element("p", "reason", why));
  if (logs.length > 0) {
    const first = logs.slice(0, NAMES_SHOWN);
    const names = first.flatMap((log, index) => [index > 0 && ", ", element("bdi", "", log.name)]);
    const more = logs.length > first.length && ` and ${number(logs.length - first.length)} more`;
    item.prepend(button("link", () => choose(null, why), ...names, more));
  }
  return item;
}

function renderHosts() {
  const tallies = new Map();
  for (const { id } of health.hosts) {
    tallies.set(id, { leads: 0, copies: 0, live: 0, catching_up: 0, stalled: 0, silent: 0 });
  }
  for (const log of logs) {
    for (const copy of log.copies.filter(({ host }) => tallies.has(host))) {
      const tally = tallies.get(copy.host);
      tally.copies += 1;
      tally[copy.standing] += 1;
      if (copy.host === log.leader) tally.leads += 1;
    }
  }
  const zones = [...new Set(health.hosts.map((host) => host.zone))].sort(collator.compare);
  const zoneCard = (zone) => {
    const hosts = health.hosts.filter((host) => host.zone === zone);
    const title = element("h3", "", zone ? `Zone ${zone}` : "No zone");
    const cards = hosts.map((host) => hostCard(host, tallies.get(host.id)));
    return element("div", "zone card", title, ...cards);
  };
  fill("zones", zones.map(zoneCard));
  byId("zones").parentElement.hidden = zones.length === 0;
}

function stateOfHost(host, tally) {
  if (!host.heard) return { tone: "bad", state: "silent" };
  if (host.stopping) return { tone: "busy", state: "stopping" };
  if (tally.stalled > 0) return { tone: "warn", state: `${number(tally.stalled)} stalled` };
  if (host.state !== "active") return { tone: "busy", state: host.state };
  if (tally.catching_up > 0) return { tone: "busy", state: "catching up" };
  return { tone: "good", state: "up" };
}

function hostCard(host, tally) {
  const { tone, state } = stateOfHost(host, tally);
  const facts = [counted(tally.copies, "copy", "copies"), `leads ${number(tally.leads)}`];
  if (health.catalog.hosts.includes(host.id)) facts.push("voter");
  if (!["active", state].includes(host.state)) facts.push(host.state);
  if (!host.heard && tally.copies === 0) facts.push("start or remove it");
  if (host.id === health.host) facts.push("this host");
  const card = button(
    `host ${tone}`,
    () => choose(choice.host === host.id ? null : host.id, ""),
    element("strong", "", `Host ${host.id}`),
    element("span", "state", state),
    element("span", "faint", facts.join(" · ")),
  );
  card.setAttribute("aria-pressed", choice.host === host.id);
  return card;
}

function moveItem(log) {
  const comes = log.moving_to.filter((host) => !log.hosts.includes(host));
  const goes = log.hosts.filter((host) => !log.moving_to.includes(host));
  const hosts = (word, ids) => (ids.length > 0 ? ` ${word} host ${ids.join(", ")}` : "");
  const way = hosts("from", goes) + hosts("to", comes);
  const reasons = log.unmet.filter(({ goal }) => goal !== "service");
  const lines = reasons.map(({ why }) => element("p", "reason faint", why));
  const bar = Object.assign(element("progress", ""), { max: 100, value: log.percent });
  return element(
    "li",
    "move",
    element("div", "", element("bdi", "name", log.name), way),
    element("div", "", ...lines),
    element("label", "", bar, `${log.percent} %`),
  );
}

function copyChip(log, copy) {
  const { tone, sign } = STANDINGS[copy.standing];
  const leads = copy.host === log.leader;
  const chip = element("span", `copy ${tone}`, `${leads ? "★" : ""}${sign}${copy.host}`);
  chip.classList.toggle("leader", leads);
  const reads = log.readers.includes(copy.host);
  chip.classList.toggle("reader", reads);
  chip.classList.toggle("passing", !reads && !log.hosts.includes(copy.host));
  const facts = [leads && "leader", reads && "read copy", copy.standing.replace("_", " "), copy.why];
  chip.title = `Host ${copy.host}: ${facts.filter(Boolean).join(", ")}`;
  return chip;
}

function size(mebibytes) {
  if (mebibytes >= 1024) return `${(mebibytes / 1024).toFixed(1)} GiB`;
  return `${mebibytes || "< 1"} MiB`;
}

function logRow(log) {
  const reasons = log.unmet.map(({ why }) => element("p", "reason faint", why));
  const chips = log.copies.map((copy) => copyChip(log, copy));
  const count = element("span", "count faint", ` ${log.live_copies} of ${log.wanted_copies}`);
  // A user's log may have the same name.
  const mark = log.id === health.catalog.id && element("span", "faint", " of the cluster");
  return element(
    "tr",
    log.tone,
    element("td", "", element("bdi", "name", log.name), mark, ...reasons),
    element("td", "state", log.state),
    element("td", "copies", ...chips, count),
    element("td", "policy faint", log.policy),
    element("td", "size faint", size(log.mebibytes)),
  );
}

function renderLogs() {
  const sought = byId("search").value.trim().toLowerCase();
  const texts = (log) => [log.name, log.policy, ...log.unmet.map(({ why }) => why)];
  const found = logs
    .filter((log) => choice.host === null || log.copies.some(({ host }) => host === choice.host))
    .filter((log) => !byId("unmet").checked || log.unmet.length > 0)
    .filter((log) => texts(log).some((text) => text.toLowerCase().includes(sought)));
  const lastPage = Math.max(0, Math.ceil(found.length / ROWS_PER_PAGE) - 1);
  choice.page = Math.min(choice.page, lastPage);
  const skipped = choice.page * ROWS_PER_PAGE;
  const shown = found.slice(skipped, skipped + ROWS_PER_PAGE);
  fill("logs", shown.map(logRow));
  const range = `${number(skipped + 1)}–${number(skipped + shown.length)} of `;
  byId("range").textContent = (lastPage > 0 ? range : "") + counted(found.length, "log");
  Object.assign(byId("previous"), { hidden: lastPage === 0, disabled: choice.page === 0 });
  Object.assign(byId("next"), { hidden: lastPage === 0, disabled: choice.page === lastPage });
  byId("chosen").hidden = choice.host === null;
  byId("chosen").textContent = `on host ${choice.host} ×`;
}

function render() {
  renderSummary();
  renderReasons();
  renderHosts();
  fillList("moves", logs.filter((log) => log.moving_to), moveItem);
  renderLogs();
  document.querySelector("main").hidden = false;
}

/** Lists the logs that have a copy on `host`, unless that is null, and contain the text. */
function choose(host, text) {
  choice.host = host;
  choice.page = 0;
  byId("search").value = text;
  render();
  byId("listing").scrollIntoView();
}

function turnTo(page) {
  choice.page = page;
  renderLogs();
}

/** Keeps the digits of a host's id that is too large for a number of JavaScript. */
function exactly(_key, value, context) {
  const isRounded = typeof value === "number" && !Number.isSafeInteger(value);
  return isRounded ? (context?.source ?? value) : value;
}

async function load() {
  const response = await fetch("health", { signal: AbortSignal.timeout(TIMEOUT_MS) });
  const text = await response.text();
  if (!response.ok) throw new Error(text.trim());
  health = JSON.parse(text, /\d{16}/.test(text) ? exactly : undefined);
  answeredAt = new Date().toLocaleTimeString();
  health.logs.sort((one, other) => collator.compare(one.name, other.name));
  logs = [health.catalog, ...health.logs].map((log) => ({ ...log, ...stateOf(log) })).sort(byTone);
}

async function refresh() {
  const failure = await load().catch((error) => error);
  setTimeout(refresh, REFRESH_MS);
  byId("stale").hidden = !failure;
  if (failure) {
    const age = answeredAt ? ` What you see is from ${answeredAt}.` : "";
    const advice = "This page keeps trying. Each other host has such a page, too.";
    byId("stale").textContent = `No news from this host (${failure.message}).${age} ${advice}`;
    document.title = "No answer · Quorate";
    return;
  }
  byId("source").textContent = `as host ${health.host} sees it, ${answeredAt}`;
  render();
}

byId("search").oninput = () => turnTo(0);
byId("unmet").onchange = () => turnTo(0);
byId("previous").onclick = () => turnTo(choice.page - 1);
byId("next").onclick = () => turnTo(choice.page + 1);
byId("chosen").onclick = () => choose(null, byId("search").value);
refresh();
