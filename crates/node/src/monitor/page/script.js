// Shows the JSON of `/health`. The host judges; this script only counts, groups and sorts.
// Names and reasons come from users, so they enter the page only as text nodes and properties.

const REFRESH_MS = 1000;
const TIMEOUT_MS = 5000;
const ROWS_PER_PAGE = 50;
/** Entries of a list of troubles or moves that are shown until the viewer asks for all. */
const ENTRIES_SHOWN = 6;
const NAMES_SHOWN = 3;
/** Wordings of one problem that are shown. The rows of the logs have the others. */
const WORDINGS_SHOWN = 3;
/** Colours, the most urgent first. */
const TONES = ["bad", "warn", "busy", "good"];
const LEVELS = { down: "bad", degraded: "warn", note: "busy" };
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
let logsById = new Map();
/** `filter` narrows the list of logs to a host or to a problem. */
const choice = { filter: null, page: 0, expanded: new Set() };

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

/** Returns the lists of the entries with equal keys, in the order of their first entries. */
function grouped(entries, keyOf) {
  const groups = new Map();
  for (const entry of entries) {
    const key = keyOf(entry);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(entry);
  }
  return groups;
}

const isProblem = (finding) => finding.level !== "note";
/** The list of moves shows these findings. */
const isMove = ({ cause, log }) => cause === "moving" && logsById.get(log)?.moving_to;
const problemOf = ({ level, cause, host }) => `${level} ${cause} ${host}`;
const wordingOf = ({ what, next_step }) => `${what}\n${next_step}`;

/** A log that is only new, or between two leaders, has a note and no problem. */
const isDown = (log) => !log.serves && (log.findings.length === 0 || log.findings.some(isProblem));

function stateOf(log) {
  if (!log.serves) return { tone: isDown(log) ? "bad" : "busy", state: "no writes" };
  const worst = log.findings.find(isProblem);
  if (worst) return { tone: LEVELS[worst.level], state: worst.level };
  if (log.live_copies < log.wanted_copies) return { tone: "warn", state: "lacks copies" };
  if (log.changing) return { tone: "busy", state: "moving" };
  // The finding may be about one of its hosts.
  if (log.unmet.some(({ goal }) => goal !== "leader")) return { tone: "warn", state: "waiting" };
  return { tone: "good", state: "ok" };
}

function verdict() {
  const stopped = logs.filter(isDown).length;
  if (stopped > 0) {
    const title = `${counted(stopped, "log takes", "logs take")} no writes`;
    return { tone: "bad", title, text: "The reasons are below." };
  }
  if (health.findings.some((finding) => isProblem(finding) && !isMove(finding))) {
    return { tone: "warn", title: "Needs attention", text: "The next steps are below." };
  }
  if (health.settled) {
    return { tone: "good", title: "Healthy", text: "All logs serve, and have their copies." };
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

/** Lists each problem once: one dead host gives hundreds of logs the same. */
function renderFindings() {
  const findings = health.findings.filter((finding) => !isMove(finding));
  const all = [...grouped(findings, problemOf).values()];
  fillList("troubles", all.filter(([first]) => isProblem(first)), problemItem);
  fillList("notes", all.filter(([first]) => !isProblem(first)), problemItem);
}

/** Shows findings with one cause. Their words may differ, for example in a log index. */
function problemItem(findings) {
  const [first] = findings;
  const item = element("li", LEVELS[first.level]);
  // `fill` compares the markup, and cannot see what a button does.
  item.dataset.problem = problemOf(first);
  const filter = { problem: problemOf(first), label: first.cause.replaceAll("_", " ") };
  const link = (...words) => button("link names", () => choose(filter), ...words);
  const wordings = [...grouped(findings, wordingOf).values()];
  const haveRows = findings.every(({ log }) => logsById.has(log));
  const rest = haveRows ? wordings.splice(WORDINGS_SHOWN).flat() : [];
  for (const [step, withStep] of grouped(wordings, ([{ next_step }]) => next_step)) {
    for (const equal of withStep) {
      const names = namesOf(equal);
      if (names.length > 0) item.append(link(...names));
      item.append(element("p", "reason", equal[0].what));
    }
    item.append(stepLine(step), ...commandLines(withStep.flat().slice(0, NAMES_SHOWN)));
  }
  if (rest.length > 0) item.append(link("Likewise: ", ...namesOf(rest)));
  return item;
}

function stepLine(step) {
  return element("p", "step", element("strong", "", "Next step: "), step);
}

/** Returns the lines to paste. A host without a console has none. */
function commandLines(findings) {
  const commands = findings.flatMap((finding) => finding.commands ?? []);
  return commands.map(({ line, host, when }) => {
    const place = element("span", "faint", `${when ? `${when}, ` : ""}on host ${host ?? health.host}: `);
    return element("p", "command", place, element("code", "", line));
  });
}

/** Returns the first names of the logs of these findings, and the number of the others. */
function namesOf(findings) {
  const ids = new Set(findings.map(({ log }) => log));
  const all = logs.filter(({ id }) => ids.has(id));
  const first = all.slice(0, NAMES_SHOWN);
  const names = first.flatMap((log, index) => [index > 0 && ", ", element("bdi", "", log.name)]);
  if (all.length > first.length) names.push(` and ${number(all.length - first.length)} more`);
  return names;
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
  const isOwn = (finding) => finding.host === host.id && finding.log === null;
  const worst = health.findings.find((finding) => isOwn(finding) && isProblem(finding));
  if (worst) return { tone: LEVELS[worst.level], state: worst.cause.replaceAll("_", " ") };
  if (host.state !== "active") return { tone: "busy", state: host.state };
  if (tally.catching_up > 0) return { tone: "busy", state: "catching up" };
  return { tone: "good", state: "up" };
}

function programOf({ address, release, versions }) {
  const known = Object.entries(versions ?? {}).map(([kind, version]) => `${kind} v${version}`);
  return [address, release && `release ${release}`, ...known].filter(Boolean);
}

/** Says for each kind of state machine which version is in force, and what a switch waits for. */
function kindItem({ name, version, latest_version, switch_due }) {
  let rest = "";
  if (switch_due) rest = `. A switch to version ${switch_due} is due`;
  else if (latest_version > version) rest = `. Only some hosts have version ${latest_version}`;
  return element("li", "", element("bdi", "name", name), `: version ${version} is in force${rest}`);
}

function hostCard(host, tally) {
  const { tone, state } = stateOfHost(host, tally);
  const facts = [counted(tally.copies, "copy", "copies"), `leads ${number(tally.leads)}`];
  if (health.catalog.hosts.includes(host.id)) facts.push("voter");
  if (!["active", state].includes(host.state)) facts.push(host.state);
  if (!host.heard && tally.copies === 0) facts.push("start or remove it");
  if (host.id === health.host) facts.push("this host");
  const isChosen = choice.filter?.host === host.id;
  const card = button(
    `host ${tone}`,
    () => choose(isChosen ? null : { host: host.id, label: `on host ${host.id}` }),
    element("strong", "", `Host ${host.id}`),
    element("span", "state", state),
    element("span", "faint", facts.join(" · ")),
    element("span", "faint program", programOf(host).join(" · ")),
  );
  card.setAttribute("aria-pressed", isChosen);
  return card;
}

function moveItem(log) {
  const comes = log.moving_to.filter((host) => !log.hosts.includes(host));
  const goes = log.hosts.filter((host) => !log.moving_to.includes(host));
  const hosts = (word, ids) => (ids.length > 0 ? ` ${word} host ${ids.join(", ")}` : "");
  const way = hosts("from", goes) + hosts("to", comes);
  const lines = log.findings.filter(isMove).map(({ what }) => element("p", "reason faint", what));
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

function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.max(0, units.findLastIndex((_, power) => bytes >= 1024 ** power));
  const value = bytes / 1024 ** power;
  return `${value.toFixed(power > 0 && value < 10 ? 1 : 0)} ${units[power]}`;
}

/** Returns the findings of a log that belong to the problem which the viewer has chosen. */
function chosenFindings(log) {
  return log.findings.filter((finding) => problemOf(finding) === choice.filter?.problem);
}

function passesFilter(log) {
  if (!choice.filter) return true;
  const isOnHost = log.copies.some(({ host }) => host === choice.filter.host);
  return isOnHost || chosenFindings(log).length > 0;
}

function factsOf({ kind, version, archived }) {
  const facts = kind ? [version ? `${kind} v${version}` : kind] : [];
  if (archived?.index > 0) {
    const behind = archived.behind_seconds > 0 ? `, ${number(archived.behind_seconds)} s behind` : "";
    facts.push(`archived to index ${archived.index}${behind}`);
  }
  return facts;
}

function logRow(log) {
  const lines = (finding) => [
    element("p", "reason faint", finding.what),
    stepLine(finding.next_step),
    ...commandLines([finding]),
  ];
  const reasons = chosenFindings(log).flatMap(lines);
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
    element("td", "policy faint", log.policy, ...factsOf(log).map((fact) => element("p", "", fact))),
    element("td", "size faint", size(log.bytes)),
    element("td", "rate faint", `${number(log.commands_per_second)}/s`),
  );
}

function renderLogs() {
  const sought = byId("search").value.trim().toLowerCase();
  const reasons = (log) => [...log.unmet, ...log.findings].map(({ why, what }) => why ?? what);
  const texts = (log) => [log.name, log.kind ?? "", log.policy, ...reasons(log)];
  const found = logs
    .filter(passesFilter)
    .filter((log) => !byId("unmet").checked || log.unmet.length > 0)
    .filter((log) => texts(log).some((text) => text.toLowerCase().includes(sought)));
  const order = byId("order").value;
  if (order !== "urgency") found.sort((one, other) => other[order] - one[order]);
  const lastPage = Math.max(0, Math.ceil(found.length / ROWS_PER_PAGE) - 1);
  choice.page = Math.min(choice.page, lastPage);
  const skipped = choice.page * ROWS_PER_PAGE;
  const shown = found.slice(skipped, skipped + ROWS_PER_PAGE);
  fill("logs", shown.map(logRow));
  const range = `${number(skipped + 1)}–${number(skipped + shown.length)} of `;
  byId("range").textContent = (lastPage > 0 ? range : "") + counted(found.length, "log");
  Object.assign(byId("previous"), { hidden: lastPage === 0, disabled: choice.page === 0 });
  Object.assign(byId("next"), { hidden: lastPage === 0, disabled: choice.page === lastPage });
  byId("chosen").hidden = !choice.filter;
  byId("chosen").textContent = `${choice.filter?.label} ×`;
}

function render() {
  renderSummary();
  renderFindings();
  renderHosts();
  fillList("kinds", health.kinds ?? [], kindItem);
  fillList("moves", logs.filter((log) => log.moving_to), moveItem);
  renderLogs();
  document.querySelector("main").hidden = false;
}

/** Lists the logs that pass the filter, or all logs if that is null. */
function choose(filter) {
  choice.filter = filter;
  choice.page = 0;
  if (filter) byId("search").value = "";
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
  logs = [health.catalog, ...health.logs];
  logsById = new Map(logs.map((log) => [log.id, log]));
  const findings = grouped(health.findings, ({ log }) => log);
  for (const log of logs) {
    log.findings = findings.get(log.id) ?? [];
    Object.assign(log, stateOf(log));
  }
  logs.sort(byTone);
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
byId("order").onchange = () => turnTo(0);
byId("unmet").onchange = () => turnTo(0);
byId("previous").onclick = () => turnTo(choice.page - 1);
byId("next").onclick = () => turnTo(choice.page + 1);
byId("chosen").onclick = () => choose(null);
refresh();
