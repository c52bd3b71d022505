// Asks the server for one step of virtual time after another, and draws the three logs.
// Members count from zero in requests, and from one on the page.

/** The word of each protocol for the period of one leader. */
const TERM = { raft: "term", paxos: "ballot", "primary-backup": "epoch" };
/** Number of colours for terms in page.css. */
const TERM_COLOURS = 6;
/** Real time between two steps, and the least for which a message is shown, in milliseconds. */
const STEP_MS = 50, FLIGHT_MS = 300;
/** Virtual time that the charts show, in seconds. */
const CHART_SECONDS = 12;
/** Virtual time whose writes the logs show, in seconds. */
const LOG_SECONDS = 4;
const COLUMNS = ["policy", "requests/s", "p50, ms", "p99, ms", "outage, ms", "lost"];

const $ = (selector, within = document) => within.querySelector(selector);
const number = (value) => Math.round(value).toLocaleString("en");
const partsOf = (policy) => {
  const [protocol, mode, ack] = policy.split("/");
  return { protocol, mode, ack };
};
const policyOf = ({ protocol, mode, ack }) => {
  if (protocol !== "primary-backup") return `${protocol}/${mode}`;
  // A primary that can lose writes cannot promise linearizable reads.
  return `${protocol}/${mode}/${ack}${["one", "none"].includes(ack) ? "/local" : ""}`;
};
const presentChoice = () => ({ scene: playing?.choice.scene, policies: playing?.lanes?.map(({ log }) => log.policy) });
const slowdown = () => Number($("#slowdown").value);

const scenes = await (await fetch("scenes")).json();
/** Scene that the viewer has asked for, until it has started. */
let wanted;
/** Scene on the page, with all that the server has said about it. */
let playing;
let isPaused = false, isMeasuring = false;

async function call(path, request) {
  const response = await fetch(path, { method: "POST", body: JSON.stringify(request) }).catch(() => {
    throw new Error("cargo xtask play has ended");
  });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

function report(error) {
  $("#problem").hidden = false;
  $("#problem").textContent = `Stopped: ${error.message}. Choose a scene to begin again.`;
}

// Time. One loop makes all steps, so their answers come in order.

async function run() {
  for (let last = performance.now(); ; ) {
    const now = performance.now();
    // A slow host slows down the scene, and does not make it jump.
    const micros = isPaused ? 0 : Math.round((Math.min(now - last, 4 * STEP_MS) * 1000) / slowdown());
    last = now;
    try {
      if (wanted) await start();
      else if (playing && !document.hidden && (micros > 0 || playing.actions.length + playing.laneActions.length > 0)) await step(micros);
    } catch (error) {
      playing = undefined;
      report(error);
    }
    await new Promise((done) => setTimeout(done, now + STEP_MS - performance.now()));
  }
}

async function start() {
  const choice = wanted;
  wanted = undefined;
  const { start, about, round_trips_ms: roundTrips } = await call("start", choice);
  playing = { choice, start, roundTrips, actions: [], laneActions: [], marks: [], shown: 0 };
  $("#about").textContent = about;
  $("#command").textContent = `cargo xtask networks ${scenes[choice.scene].condition}`;
  await step(0);
  $("#problem").hidden = true;
  $("#lanes").ariaBusy = Boolean(wanted);
  measure();
}

async function step(micros) {
  const frame = await call("step", {
    start: playing.start, actions: playing.actions.splice(0), lane_actions: playing.laneActions.splice(0), micros,
  });
  const isFirst = !playing.lanes, before = playing.now ?? frame.now;
  playing.lanes ??= build(frame.logs);
  Object.assign(playing, { before, now: frame.now, arrived: performance.now() });
  const cuts = frame.done.filter(({ action }) => action.link?.is_cut).length;
  playing.marks.push(...frame.done.map(({ at, action }) => ({ at, text: cuts > 1 ? "links cut" : describe(action) })));
  frame.logs.forEach((log, index) => {
    const lane = playing.lanes[index];
    lane.log = log;
    lane.samples = lane.samples.concat(log.samples).filter(({ at }) => at > frame.now - CHART_SECONDS);
    if (!isFirst) launch(lane, before);
    drawLane(lane);
  });
  const hasNewPolicy = frame.done.some(({ action }) => action.mode || action.ack);
  if (isFirst || hasNewPolicy) showPolicies();
  if (hasNewPolicy) measure();
  if (isFirst || frame.done.length > 0) showLink();
  if (frame.done.length > 0 || frame.logs[0].samples.length > 0) ["rate", "p99_ms", "lost"].forEach(drawChart);
  if (!wanted) $("#clock").textContent = `${frame.now.toFixed(2)} s`;
  if (frame.is_over) throw new Error("the scene is over");
}

function describe(action) {
  if (action === "kill_leader") return "leaders killed";
  const [[kind, value]] = Object.entries(action);
  if (kind === "link") return `link ${linkName(value)}`;
  return { kill: `${value + 1} killed`, restart: `${value + 1} restarted` }[kind] ?? `${kind === "ack" ? "waits for" : kind} ${value}`;
}

/** Shows the table for the scene and the present settings. One measurement runs at a time. */
async function measure() {
  $("#figures").innerHTML = "<tr><td>Measuring…";
  if (isMeasuring || !playing?.lanes) return;
  isMeasuring = true;
  const asked = presentChoice(), markdown = await call("figures", asked).catch(report);
  isMeasuring = false;
  if (!markdown) return;
  if (JSON.stringify(asked) !== JSON.stringify(presentChoice())) return measure();
  const [head, , ...rows] = markdown.trim().split("\n").map((line) => line.split("|").map((cell) => cell.trim()));
  const cells = (tag, row) => COLUMNS.map((name) => `<${tag}>${row[head.indexOf(name)].replaceAll("`", "")}`).join("");
  $("#figures").innerHTML = `<tr>${cells("th", head)}${rows.map((row, index) => `<tr class="c${index}">${cells("td", row)}`).join("")}`;
}

// Members, links and messages.

const linkName = ({ between: [a, b] }) => `${a + 1}–${b + 1}`;

/** Returns the place of a member on an ellipse, the first at the top. */
function place(index, count) {
  const angle = (2 * Math.PI * index) / count, lowest = Math.cos((2 * Math.PI * Math.floor(count / 2)) / count);
  return { x: 190 + 135 * Math.sin(angle), y: 42 + (130 * (1 - Math.cos(angle))) / (1 - lowest) };
}

/** Creates the elements of all lanes. They stay while a scene runs, so that no click gets lost. */
function build(logs) {
  const { members, links } = logs[0], places = members.map((_, index) => place(index, members.length));
  const wires = links.map(({ between }) => {
    const [a, b] = between.map((index) => places[index]), path = `M${a.x} ${a.y}L${b.x} ${b.y}`;
    // The label stands beside the middle of its link, away from the centre, where no dot covers it.
    const [x, y] = [(a.x + b.x) / 2, (a.y + b.y) / 2], side = Math.sign(Math.round(x - 190));
    return `<g class="link"><path class="target" d="${path}"/><path class="wire" d="${path}"/>
      <text class="${["end", "", "start"][side + 1]}" x="${x + 12 * side}" y="${y - (side ? 2 : 11)}"/></g>`;
  });
  const circles = places.map(({ x, y }, index) => `<g class="member" role="button" tabindex="0" transform="translate(${x} ${y})">
    <circle class="body" r="18"/><circle class="load" r="23" pathLength="1" transform="rotate(-90)"/>
    <text class="number" y="5.5">${index + 1}</text><text class="role" y="${y < 100 ? -29 : 37}"/>
    <text class="clients" transform="translate(${x < 189 ? -45 : 45} -2)"/></g>`);
  $("#link").innerHTML = links.map((link) => `<option>${linkName(link)}`).join("");
  $("#lanes").replaceChildren();
  return logs.map((_, index) => {
    const element = $(".lane", $("#lane").content).cloneNode(true);
    element.classList.add(`c${index}`);
    for (const part of ["protocol", "mode", "ack"]) $(`.${part}`, element).onchange = ({ target }) => changePolicy(index, part, target.value);
    $(".network", element).innerHTML = `${wires.join("")}
      <g class="messages"><path class="control"/><path class="entries"/></g>${circles.join("")}`;
    $(".logs", element).setAttribute("viewBox", `0 0 380 ${members.length * 14}`);
    $("#lanes").append(element);
    const lane = { element, places, samples: [], flights: [], span: 32, terms: [] };
    [lane.members, lane.links] = [".member", ".link"].map((kind) => [...element.querySelectorAll(kind)]);
    lane.members.forEach((circle, member) => {
      circle.onclick = () => act(lane.log.members[member].role === "dead" ? { restart: member } : { kill: member });
      circle.onkeydown = ({ key }) => key === "Enter" && circle.onclick();
    });
    lane.links.forEach((wire, link) => {
      wire.onclick = () => {
        $("#link").selectedIndex = link;
        act({ link: { ...lane.log.links[link], is_cut: !lane.log.links[link].is_cut } });
      };
    });
    return lane;
  });
}

/** Returns why a lane takes no writes, or nothing while it does. */
function standstill({ log: { policy, leader, members, links }, samples }) {
  if (leader !== null && samples.at(-1).rate > 0) return undefined;
  const lives = (member) => members[member].role !== "dead";
  const sound = links.filter(({ between, is_cut }) => !is_cut && between.every(lives));
  const reached = (member) => sound.filter(({ between }) => between.includes(member)).length + 1;
  const hasMajority = (member) => 2 * reached(member) > members.length;
  const { protocol, ack } = partsOf(policy), isPrimaryBackup = protocol === "primary-backup";
  const all = [...members.keys()];
  if (!all.some(lives)) return "All members are dead";
  if (ack === "quorum" && !all.some(hasMajority)) return "No majority: too few members reach each other";
  const neighbours = (member) => sound.filter(({ between }) => between.includes(member)).flatMap(({ between }) => between);
  const isBehind = (member) => 2 * (1 + neighbours(member).filter((other) => other !== member && members[other].last <= members[member].last).length) <= members.length;
  const able = all.filter(hasMajority), isLed = leader !== null && (ack !== "quorum" || hasMajority(leader));
  // Only Multi-Paxos lets a member lead that lacks entries of its majority.
  if (!isLed && ack === "quorum" && protocol !== "paxos" && able.every(isBehind)) {
    return `Only member ${able.map((member) => member + 1).join(" or ")} reaches a majority, but its log is behind`;
  }
  if (!isLed && !isPrimaryBackup) return leader === null ? "No leader: waiting for an election" : `Member ${leader + 1} leads, but reaches no majority`;
  if (!isLed && ack !== "quorum") return "No primary: waiting for the operator";
  if (!isLed) return `${leader === null ? "No primary" : "Primary cut off"}: a backup is promoted after 5 s`;
  if (ack === "all" && reached(leader) < members.length) return "The primary waits for a backup that it cannot reach";
  const isStranded = (member) => member !== leader && members[member].clients > 0 && reached(member) === 1;
  if (all.some(isStranded)) return "Clients wait at a member that is cut off";
  // On a full link, a single sample without an answer is usual.
  if (samples.at(-2)?.rate > 0) return undefined;
  return `Member ${leader + 1} leads, and clients wait for their answers`;
}

function drawLane(lane) {
  const { element, log, samples } = lane, isPrimaryBackup = partsOf(log.policy).protocol === "primary-backup";
  const title = (role) => (isPrimaryBackup && { leader: "primary", follower: "backup" }[role]) || role;
  log.members.forEach(({ role, load, clients }, index) => {
    const circle = lane.members[index];
    circle.setAttribute("class", `member ${role}`);
    $(".role", circle).textContent = title(role);
    $(".clients", circle).innerHTML = clients > 0 ? `${clients}<tspan x="0" dy="12">client${clients > 1 ? "s" : ""}</tspan>` : "";
    $(".load", circle).setAttribute("stroke-dasharray", `${role === "dead" || load < 0.05 ? 0 : load} 1`);
  });
  log.links.forEach(({ between: [a, b], is_cut, delay_ms, mbit }, index) => {
    const faults = [delay_ms && `+${delay_ms} ms`, mbit && `${mbit} Mbit/s`].filter(Boolean).join(", ");
    lane.links[index].setAttribute("class", `link ${is_cut ? "cut" : faults && "slow"}`);
    const usual = playing.roundTrips[a][b] > 0 ? `${playing.roundTrips[a][b]} ms` : "";
    $("text", lane.links[index]).textContent = is_cut ? "cut" : faults || usual;
  });
  const { lost } = samples.at(-1), second = samples.slice(-4);
  const reason = standstill(lane);
  $(".state", element).textContent = reason ?? `Member ${log.leader + 1} is the ${title("leader")}`;
  $(".state", element).classList.toggle("bad", Boolean(reason));
  const rate = second.reduce((sum, { rate }) => sum + rate, 0) / second.length;
  $(".rate", element).textContent = number(rate);
  $(".pause", element).textContent = `${number(log.pause_ms)} ms`;
  $(".lost-writes", element).textContent = number(lost);
  $(".lost-writes", element).classList.toggle("bad", lost > 0);
  lane.span = Math.max(lane.span, LOG_SECONDS * rate);
  drawLogs(lane);
}

/** Draws the ends of all logs on one scale: the last seconds of writes, or as many as a member lacks. */
function drawLogs({ element, log: { members, policy }, span: least, terms: known }) {
  const [left, width] = [36, 294], living = members.filter(({ role }) => role !== "dead");
  const end = Math.max(...members.map(({ last }) => last));
  const span = Math.max(least, ...living.map(({ last }) => 1.4 * (end - last)));
  const first = Math.max(0, end - 0.9 * span), x = (index) => Math.max(0, ((index - first) / span) * width);
  const cell = 2 ** Math.round(Math.log2(span / 28));
  let gaps = "";
  for (let index = Math.ceil(first / cell) * cell; index < first + span; index += cell) {
    gaps += `M${left + x(index)} 0v${members.length * 14}`;
  }
  const shown = new Set();
  const colour = (name) => {
    // A term keeps the colour that it got when it first appeared.
    if (!known.includes(name)) known.push(name);
    shown.add(name);
    return `t${known.indexOf(name) % TERM_COLOURS}`;
  };
  const rows = members.map(({ role, last, committed, compacted, terms }, row) => {
    const bar = (kind, from, to) => x(to) > x(from)
      ? `<rect class="${kind}" x="${left + x(from)}" y="${row * 14 + 2}" width="${x(to) - x(from)}" height="10"/>` : "";
    const entries = terms.filter((term) => term.last > first).map((term) =>
      bar(`committed ${colour(term.name)}`, term.first - 1, Math.min(term.last, committed))
        + bar(`pending ${colour(term.name)}`, Math.max(term.first - 1, committed), term.last));
    return `<g class="${role}">${bar("empty", first, first + span)}${bar("compacted", 0, compacted)}${entries.join("")}
      <text class="start" y="${row * 14 + 11}">log ${row + 1}</text><text class="end" x="380" y="${row * 14 + 11}">${number(last)}</text></g>`;
  });
  $(".logs", element).innerHTML = `${rows.join("")}<path d="${gaps}"/>`;
  const key = (name) => `<span><i class="${colour(name)}"></i>${TERM[partsOf(policy).protocol]} ${name}</span>`;
  $(".terms", element).innerHTML = known.filter((name) => shown.has(name)).map(key).join("");
}

/** Adds a dot for each kind of message that has left a member in the last step. */
function launch(lane, at) {
  const shortest = FLIGHT_MS / slowdown();
  lane.flights = lane.flights.filter(({ left, seconds }) => left + seconds > at);
  for (const { from, to, flight_ms, ...counts } of lane.log.messages) {
    for (const kind in counts) {
      const seconds = Math.max(flight_ms, shortest) / 1000;
      if (counts[kind] > 0) lane.flights.push({ kind, from: lane.places[from], to: lane.places[to], left: at, seconds });
    }
  }
}

/** Moves the dots smoothly through the time of the last step. */
function animate() {
  requestAnimationFrame(animate);
  if (!playing?.lanes) return;
  const { before, now, arrived } = playing;
  const time = before + (now - before) * Math.min(1, (performance.now() - arrived) / STEP_MS);
  if (time === playing.shown) return;
  playing.shown = time;
  for (const { element, flights } of playing.lanes) {
    const paths = { entries: "", control: "" };
    for (const { kind, from, to, left, seconds } of flights) {
      const share = Math.min(1, (time - left) / seconds);
      // Each direction keeps to its own side of the link.
      const [dx, dy] = [to.x - from.x, to.y - from.y], side = 4 / Math.hypot(dx, dy);
      paths[kind] += `M${from.x + dx * share - dy * side} ${from.y + dy * share + dx * side}h0`;
    }
    for (const kind in paths) $(`path.${kind}`, element).setAttribute("d", paths[kind]);
  }
}

// Charts.

function drawChart(figure) {
  const [left, right, top, bottom] = [44, 376, 16, 122], first = Math.max(0, playing.now - CHART_SECONDS);
  const highest = Math.max(2, ...playing.lanes.flatMap(({ samples }) => samples.map((sample) => sample[figure])));
  const unit = 10 ** Math.floor(Math.log10(highest / 2));
  const limit = [2, 4, 6, 8, 10, 12, 16, 20].map((factor) => factor * unit).find((limit) => limit >= highest);
  const x = (at) => left + ((at - first) / CHART_SECONDS) * (right - left), y = (value) => bottom - (value / limit) * (bottom - top);
  const parts = [0, limit / 2, limit].map((value) =>
    `<path class="grid" d="M${left} ${y(value)}H${right}"/><text class="end" x="${left - 6}" y="${y(value) + 4}">${number(value)}</text>`);
  for (let at = Math.ceil(first / 2) * 2; at < first + CHART_SECONDS; at += 2) parts.push(`<text x="${x(at)}" y="137">${at} s</text>`);
  // Only the last mark has its text, so that none overlap.
  playing.marks = playing.marks.filter(({ at }) => at >= first);
  parts.push(...playing.marks.map(({ at, text }, index, all) => `<g class="mark"><path d="M${x(at)} ${top - 2}V${bottom}"/>
    <text class="${x(at) > 330 ? "end" : ""}" x="${x(at)}" y="10">${index === all.length - 1 ? text : ""}</text></g>`));
  playing.lanes.forEach(({ samples }, index) => {
    // A sample without an answer has no latency, and breaks the line.
    const points = samples.map((sample, at) => sample[figure] === null ? ""
      : `${at > 0 && samples[at - 1][figure] !== null ? "L" : "M"}${x(sample.at)} ${y(sample[figure])}h0`);
    parts.push(`<path class="series c${index}" d="${points.join("")}"/>`);
  });
  $(`#${figure}`).innerHTML = parts.join("");
}

// Controls.

const act = (action) => playing?.actions.push(action);
const chosenLink = () => playing?.lanes?.[0].log.links[$("#link").selectedIndex];
/** Settings with which the viewer last started or changed the scene, for a replay. */
let chosen;

function choose(choice) {
  wanted = chosen = choice;
  $("#sentence").textContent = scenes[choice.scene].sentence;
  $("#lanes").ariaBusy = true;
  $("#clock").textContent = "Starting…";
  [...$("#scenes").children].forEach((button, scene) => (button.ariaPressed = scene === choice.scene));
  pause(false);
}

function pause(wish) {
  isPaused = wish;
  $("#pause").textContent = isPaused ? "Play" : "Pause";
}

/** Changes one part of the policy of a lane. A log cannot change its protocol, so that starts again. */
function changePolicy(lane, part, value) {
  if (!playing?.lanes) return;
  const { scene, policies } = presentChoice();
  policies[lane] = policyOf({ ...partsOf(policies[lane]), [part]: value });
  chosen = { scene, policies };
  if (part === "protocol") choose(chosen);
  else playing.laneActions.push([lane, { [part]: value }]);
}

function showPolicies() {
  const names = playing.lanes.map(({ element, log }, index) => {
    const parts = partsOf(log.policy);
    for (const part in parts) $(`.${part}`, element).value = parts[part];
    $(".ack", element).hidden = parts.protocol !== "primary-backup";
    return `<span class="c${index}">${parts.protocol}/${parts.mode}</span>`;
  });
  $("#key").innerHTML = names.join("");
}

function showLink() {
  const link = chosenLink();
  if (link) [$("#cut").checked, $("#delay").value, $("#mbit").value] = [link.is_cut, link.delay_ms, link.mbit ?? 0];
}

scenes.forEach(({ title }, scene) => {
  const onclick = () => choose({ scene });
  $("#scenes").append(Object.assign(document.createElement("button"), { textContent: title, onclick }));
});
$("#pause").onclick = () => pause(!isPaused);
$("#replay").onclick = () => choose(chosen);
$("#kill-leaders").onclick = () => act("kill_leader");
$("#link").onchange = showLink;
$("#cut").onchange = $("#delay").onchange = $("#mbit").onchange = () => {
  const faults = { is_cut: $("#cut").checked, delay_ms: Number($("#delay").value), mbit: Number($("#mbit").value) || null };
  act({ link: { ...chosenLink(), ...faults } });
};

$("#scenes button").click();
animate();
run();
