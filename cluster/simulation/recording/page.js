// The script of a run's page. page.py writes the data. Texts of the run go only into text nodes and onto a canvas.
"use strict";

const byId = (id) => document.getElementById(id);
const run = JSON.parse(byId("data").textContent);

// -- the data ---------------------------------------------------------------------------------------------------------

// For each kind of events: the checkbox that hides it, its colour and dashes, and its name in the details.
const KINDS = {
  step: { name: "Step of the story" },
  failure: { name: "Failure" },
  change: { name: "New state" },
  log: { name: "Log", box: "log" },
  heartbeat: { name: "Heartbeat", box: "heartbeats", colour: "heartbeat", dashes: [] },
  stream: { name: "Replication", box: "stream", colour: "stream", dashes: [5, 3] },
  request: { name: "Request", box: "requests", colour: "request", dashes: [] },
  push: { name: "Push", box: "requests", colour: "request", dashes: [5, 3] },
  message: { name: "Message", colour: "message", dashes: [] },
};
const BOXES = { requests: true, stream: true, log: true, heartbeats: false };
const MARKS = { lost: "lost", doubled: "ran twice", stale: "stale" };
const QUIET_STEP = /^(wait|until|name|hurry|pace|set|expect)/;
const SPAN_MIN = 5;
const ROWS_AROUND = 80;

const lanes = run.lanes;
const events = run.events.map(([at, kind, lane, text, target, arrived, detail, replied, answered, reply, isError], id) => ({
  id, at, lane, target, arrived, replied, answered, isError,
  kind: run.texts[kind], text: run.texts[text], detail: run.texts[detail], reply: run.texts[reply],
  end: answered ?? replied ?? arrived ?? at,
}));
const faults = run.faults.map(([from, to, text, cutOff]) => ({ from, to: to ?? run.end, text, cutOff }));
for (const [kind, id, related, sentence] of run.suspects) {
  Object.assign(events[id], { mark: MARKS[kind], sentence });
  if (related !== null && !events[related].mark) {
    Object.assign(events[related], { mark: kind === "doubled" ? "repeated" : "missed", sentence });
  }
}
const faultRows = [];
for (const fault of faults) {
  const free = faultRows.findIndex((end) => end <= fault.from);
  fault.row = free < 0 ? faultRows.length : free;
  faultRows[fault.row] = fault.to;
}

const seconds = (ms) => (ms / 1000).toFixed(3);
const clamp = (value, least, most) => Math.max(least, Math.min(most, value));
const nameOf = (lane) => lanes[lane]?.name ?? "";
const isLoud = (event) => event.kind === "failure" || (event.kind === "step" && !QUIET_STEP.test(event.text));
const isChange = (event) => event.kind === "change" || isLoud(event) || event.mark;
const isLost = (event) => event.arrived === null || (event.replied != null && event.answered === null);

// Return the number of the first items that pass a test, which no later item passes.
function countWhile(items, passes) {
  let low = 0;
  for (let high = items.length; low < high; ) {
    const middle = (low + high) >> 1;
    if (passes(items[middle])) low = middle + 1;
    else high = middle;
  }
  return low;
}
const lastUntil = (rows, at) => rows[countWhile(rows, (row) => row[0] <= at) - 1];

// -- the place: the visible time, the chosen event, and the checkboxes -----------------------------------------------

const place = { from: 0, to: 1, chosen: undefined };
let shown = [];
let longest = 0;

function filter() {
  const isOn = Object.fromEntries(Object.keys(BOXES).map((box) => [box, byId(box).checked]));
  shown = events.filter((event) => (isOn[KINDS[event.kind].box] ?? true) || event.mark || event === place.chosen);
  longest = shown.reduce((most, event) => Math.max(most, event.end - event.at), 0);
}
const indexOfChosen = () => countWhile(shown, (event) => event.id < (place.chosen?.id ?? 0));

function view(from, span) {
  const margin = Math.max(run.end * 0.03, SPAN_MIN);
  span = clamp(span, SPAN_MIN, run.end + 2 * margin);
  place.from = clamp(from, -margin, run.end + margin - span);
  place.to = place.from + span;
  drawSoon();
}
const viewAll = () => view(-Infinity, Infinity);
const pan = (share) => view(place.from + share * (place.to - place.from), place.to - place.from);

function zoom(factor, centre) {
  const at = place.chosen?.at;
  centre ??= at >= place.from && at <= place.to ? at : (place.from + place.to) / 2;
  factor = Math.max(factor, SPAN_MIN / (place.to - place.from));
  view(centre - (centre - place.from) * factor, (place.to - place.from) * factor);
}

function choose(event, { follows = true } = {}) {
  place.chosen = event;
  const span = place.to - place.from;
  if (event && follows && (event.at < place.from + span * 0.02 || event.at > place.to - span * 0.05)) {
    view(event.at - span * 0.3, span);
  }
  fillList();
  fillDetails();
  fillStates();
  draw();
  if (event && follows) scrollToLane(event.lane);
}

function step(direction, isWanted = () => true) {
  for (let index = indexOfChosen() + direction; shown[index]; index += direction) {
    if (isWanted(shown[index])) return choose(shown[index]);
  }
}

// Go to the place in a fragment such as "#event=12&from=1.5&to=2&show=log". The page's opening fills its gaps.
function open(fragment) {
  const words = new URLSearchParams(fragment.slice(1));
  const [id, before, after] = run.opening;
  for (const [box, isOn] of Object.entries(BOXES)) {
    byId(box).checked = words.has("show") ? words.get("show").split(",").includes(box) : isOn;
  }
  const named = events[parseInt(words.get("event"))];
  place.chosen = named ?? events[id] ?? events.find((event) => isLoud(event) && event.at > 0) ?? events[0];
  const [from, to] = ["from", "to"].map((name) => parseFloat(words.get(name)) * 1000);
  if (Number.isFinite(to - from) && to > from) view(from, to - from);
  else if (named || id !== null) view(place.chosen.at - before, before + after);
  else viewAll();
  filter();
  choose(place.chosen, { follows: false });
  scrollToLane(place.chosen?.lane);
}

let fragmentTimer;
function keepPlaceSoon() {
  clearTimeout(fragmentTimer); // Browsers limit how often a page may change its address.
  fragmentTimer = setTimeout(() => {
    const boxes = Object.keys(BOXES).filter((box) => byId(box).checked);
    const times = `from=${seconds(place.from)}&to=${seconds(place.to)}`;
    history.replaceState(null, "", `#event=${place.chosen?.id ?? ""}&${times}&show=${boxes}`);
  }, 150);
}

// -- the list and the panel -------------------------------------------------------------------------------------------

function element(tag, className, ...children) {
  const made = document.createElement(tag);
  made.className = className;
  made.append(...children);
  return made;
}

const partiesOf = (event) => nameOf(event.lane) + (event.target === undefined ? "" : ` → ${nameOf(event.target)}`);

function summaryOf(event) {
  const mark = event.mark ? `◯ ${event.mark}: ` : isLost(event) ? "✕ " : "";
  if (event.kind === "request") return `${mark}${event.text} ⇒ ${event.answered === null ? "no reply" : event.reply}`;
  return mark + ({ step: "▼ ", change: "is now: ", failure: "FAILURE " }[event.kind] ?? "") + event.text;
}

function rowOf(event) {
  const isBad = event.mark || event.isError || isLost(event);
  const row = element(
    "div",
    event === place.chosen ? "row chosen" : "row",
    element("span", "time", seconds(event.at)),
    element("span", "", partiesOf(event)),
    element("span", isBad ? "bad" : event.kind, summaryOf(event)),
  );
  row.onclick = () => choose(event);
  return row;
}

let listed = [0, 0];
function fillList() {
  const list = byId("list");
  listed = [Math.max(indexOfChosen() - ROWS_AROUND, 0), indexOfChosen() + ROWS_AROUND];
  list.replaceChildren(...shown.slice(...listed).map(rowOf));
  const row = list.querySelector(".chosen");
  if (row) list.scrollTop += row.getBoundingClientRect().top - list.getBoundingClientRect().top - list.clientHeight / 3;
}

// Add rows when the reader scrolls to an end of the list.
function extendList() {
  const list = byId("list");
  if (list.scrollTop + 2 * list.clientHeight > list.scrollHeight) {
    list.append(...shown.slice(listed[1], (listed[1] += ROWS_AROUND)).map(rowOf));
  } else if (list.scrollTop < list.clientHeight && listed[0] > 0) {
    const [first, below] = [Math.max(listed[0] - ROWS_AROUND, 0), list.scrollHeight - list.scrollTop];
    list.prepend(...shown.slice(first, listed[0]).map(rowOf));
    [listed[0], list.scrollTop] = [first, list.scrollHeight - below];
  }
}

function fateOf(event) {
  if (event.target === undefined) return "";
  if (event.arrived === null) return "It does not arrive.";
  if (event.kind !== "request") return `It arrives after ${event.arrived - event.at} ms.`;
  if (event.replied === null) return `It arrives after ${event.arrived - event.at} ms, and gets no reply.`;
  if (event.answered === null) return `The reply leaves after ${event.replied - event.at} ms, and does not arrive.`;
  return `The reply arrives after ${event.answered - event.at} ms.`;
}

function fillDetails() {
  const event = place.chosen;
  if (!event) return byId("details").replaceChildren("Nothing has happened in this run.");
  const head = [KINDS[event.kind].name, partiesOf(event)].filter(Boolean).join(", ");
  byId("details").replaceChildren(
    element("div", "", element("b", "", `${head}. `), fateOf(event)),
    element("code", "", event.text),
    event.replied == null ? "" : element("code", event.isError ? "bad" : "", `⇒ ${event.reply}`),
    element(event.detail?.includes("\n") ? "code" : "div", "", event.detail ?? ""),
    element("div", "bad", event.sentence === run.opening[3] ? "" : (event.sentence ?? "")),
  );
}

function fillStates() {
  const at = place.chosen?.at ?? 0;
  const rows = lanes.filter((lane) => lane.kind !== "client").map((lane) => {
    const [, role = "not started", of, epoch = "", slots = "", note] = lastUntil(lane.bands, at) ?? [];
    const offset = role === "master" || role === "replica" ? (lastUntil(lane.offsets, at)?.[1] ?? "") : "";
    const cells = [lane.name, role + (of ? ` of ${of}` : "") + (note ? `, ${note}` : ""), epoch, slots, `${offset}`];
    return element("tr", role === "master" ? role : "", ...cells.map((text) => element("td", "", text)));
  });
  byId("now").textContent = `at ${seconds(at)} s`;
  byId("states").tBodies[0].replaceChildren(...rows);
}

function fillHeader() {
  for (const [id, text] of [["failure", run.failure], ["sentence", run.opening[3]], ["left-out", run.leftOut]]) {
    Object.assign(byId(id), { textContent: text, hidden: !text });
  }
  const part = run.suspectCount > run.suspects.length ? `, of which ${run.suspects.length} are listed` : "";
  byId("suspects").hidden = !run.suspects.length;
  byId("suspects").firstChild.textContent = `Lost writes, writes that ran twice, stale reads: ${run.suspectCount}${part}`;
  for (const [, id, , sentence] of run.suspects) {
    const button = element("button", "", `${seconds(events[id].at)} s: ${sentence}`);
    button.onclick = () => choose(events[id]);
    byId("suspects").lastChild.append(button);
  }
}

// -- the drawing ------------------------------------------------------------------------------------------------------

const FONT = "12px system-ui, sans-serif";
const [BAND, ROW, OVERVIEW, AXIS] = [17, 16, 12, 32];
const layout = { left: 0, width: 0, top: 0, height: 0, colours: {} };
let targets = []; // The drawn lines and points, for clicks: [event, x1, y1, x2, y2].
let taken = []; // The boxes of the drawn labels.

const xOf = (at) => layout.left + ((at - place.from) / (place.to - place.from)) * (layout.width - layout.left);
const timeAt = (x) => place.from + ((x - layout.left) / (layout.width - layout.left)) * (place.to - place.from);
const colour = (name) => (layout.colours[name] ??= getComputedStyle(document.body).getPropertyValue(`--${name}`));

function arrange() {
  const pen = byId("lanes").getContext("2d");
  const clients = lanes.filter((lane) => lane.kind === "client").length;
  const others = ["header", "nav", "#legend"].reduce((sum, name) => sum + document.querySelector(name).offsetHeight, 0);
  const below = parseFloat(getComputedStyle(document.querySelector("main")).flexBasis);
  layout.top = ROW * (1 + faultRows.length) + 4;
  const room = document.body.clientHeight - others - below - AXIS - layout.top - 44;
  const clientHeight = clamp(Math.floor(room / (clients + 2.4 * (lanes.length - clients))), 13, 26);
  const nodeHeight = clamp(Math.floor((room - clients * clientHeight) / (lanes.length - clients)), 28, 54);
  layout.height = layout.top;
  for (const lane of lanes) {
    lane.height = lane.kind === "client" ? clientHeight : nodeHeight;
    lane.top = layout.height;
    lane.y = lane.top + (lane.kind === "client" ? lane.height / 2 : BAND + 4);
    layout.height += lane.height;
  }
  pen.font = FONT;
  layout.left = clamp(Math.max(...lanes.map((lane) => pen.measureText(lane.name).width)) + 14, 60, 170);
  byId("lanes").style.height = `${layout.height}px`;
  layout.width = byId("scroller").clientWidth;
  layout.colours = {};
}

function scrollToLane(index) {
  const [lane, scroller] = [lanes[index], byId("scroller")];
  if (lane) scroller.scrollTop = clamp(scroller.scrollTop, lane.top + lane.height - scroller.clientHeight, lane.top);
}

function penOf(id, height) {
  const [canvas, scale] = [byId(id), devicePixelRatio];
  Object.assign(canvas, { width: layout.width * scale, height: height * scale });
  Object.assign(canvas.style, { width: `${layout.width}px`, height: `${height}px` });
  const pen = canvas.getContext("2d");
  pen.scale(scale, scale);
  return Object.assign(pen, { font: FONT, textBaseline: "middle" });
}

function box(pen, name, x, y, width, height) {
  pen.fillStyle = colour(name);
  pen.fillRect(x, y, width, height);
}

function line(pen, name, points, { width = 1, dashes = [] } = {}) {
  Object.assign(pen, { strokeStyle: colour(name), lineWidth: width });
  pen.setLineDash(dashes);
  pen.beginPath();
  for (const [x, y] of points) pen.lineTo(x, y);
  pen.stroke();
}

function write(pen, name, text, x, y, room = Infinity) {
  const width = pen.measureText(text).width;
  const length = width <= room ? text.length : Math.floor((text.length * room) / width) - 2;
  pen.fillStyle = colour(name);
  if (length > 1 || width <= room) pen.fillText(length < text.length ? `${text.slice(0, length)}…` : text, x, y);
}

// Write a text beside a point, at the first of some heights at which it covers no other label.
function label(pen, name, text, x, heights) {
  text = text.length > 48 ? `${text.slice(0, 47)}…` : text;
  const width = pen.measureText(text).width + 4;
  for (const left of [x + 4, x - width - 4].filter((left) => left >= layout.left && left + width <= layout.width)) {
    for (const y of heights) {
      if (taken.some(([x1, x2, other]) => left < x2 && left + width > x1 && Math.abs(y - other) < 13)) continue;
      taken.push([left, left + width, y]);
      pen.globalAlpha = 0.88;
      box(pen, "paper", left, y - 6.5, width, 13);
      pen.globalAlpha = 1;
      write(pen, name, text, left + 2, y + 0.5);
      return true;
    }
  }
  return false;
}

// Return the visible part of a time span as its left edge and its width, or nothing.
function stretch(from, to) {
  const [x1, x2] = [Math.max(xOf(from), layout.left), Math.min(xOf(to), layout.width)];
  return x2 >= x1 ? [x1, Math.max(x2 - x1, 1)] : [];
}

function ticks() {
  const least = ((place.to - place.from) * 80) / (layout.width - layout.left);
  const power = 10 ** Math.max(Math.floor(Math.log10(least)), 0);
  const gap = [1, 2, 5, 10].map((factor) => factor * power).find((each) => each >= least);
  const first = Math.max(Math.ceil(place.from / gap), 0);
  return Array.from({ length: Math.floor(place.to / gap) - first + 1 }, (_, index) => (first + index) * gap);
}

function drawAxis() {
  const pen = penOf("axis", AXIS);
  const inWhole = (at) => layout.left + clamp(at / (run.end || 1), 0, 1) * (layout.width - layout.left - 2);
  write(pen, "faint", "whole run", 0, OVERVIEW / 2 + 1);
  box(pen, "shade", layout.left, 0, layout.width, OVERVIEW);
  box(pen, "master", inWhole(place.from), 0, Math.max(inWhole(place.to) - inWhole(place.from), 3), OVERVIEW);
  for (const fault of faults) box(pen, "fault", inWhole(fault.from), OVERVIEW - 2, inWhole(fault.to) - inWhole(fault.from), 2);
  for (const event of landmarks) {
    box(pen, event.mark || event.kind === "failure" ? "bad" : isLoud(event) ? "fault" : "faint", inWhole(event.at), 3, 2, 6);
  }
  for (const at of ticks()) {
    const text = `${at / 1000} s`;
    write(pen, "faint", text, xOf(at) - pen.measureText(text).width / 2, AXIS - 8);
  }
}

function drawBands(pen, lane) {
  const [top, height] = lane.kind === "client" ? [lane.top + 1, lane.height - 2] : [lane.top + 2, BAND];
  const first = Math.max(countWhile(lane.bands, (band) => band[0] <= place.from) - 1, 0);
  line(pen, "line", [[layout.left, lane.y], [layout.width, lane.y]]);
  for (let index = first; lane.bands[index]?.[0] <= place.to; index++) {
    const [from, role, , , , , text] = lane.bands[index];
    const [x, width] = stretch(from, lane.bands[index + 1]?.[0] ?? run.end);
    if (!width || role === "running" || role === "ended") continue;
    box(pen, role, x, top, width, height);
    if (from >= place.from) box(pen, "ink", x, top, 1, height);
    pen.font = role === "master" ? `600 ${FONT}` : FONT;
    write(pen, "ink", role === "down" ? `✕ ${text}` : text, x + 5, top + height / 2 + 1, width - 8);
    if (width > 30) taken.push([x, x + Math.min(width, pen.measureText(text).width + 8), top + height / 2]);
    pen.font = FONT;
  }
}

function drawFault(pen, fault) {
  const [x, width] = stretch(fault.from, fault.to);
  if (!width) return;
  const y = ROW * (1 + fault.row) + 2;
  line(pen, "fault", [[x, y + 1], [x, y + ROW - 1], [x + width, y + ROW - 1], [x + width, y + 1]], { width: 1.5 });
  write(pen, "fault", fault.text, x + 5, y + ROW / 2, width - 8);
  for (const lane of fault.cutOff.map((index) => lanes[index])) {
    pen.save();
    pen.beginPath();
    pen.rect(x, lane.top + 2, width, lane.height - 3);
    pen.clip();
    pen.globalAlpha = 0.3;
    for (let at = x - lane.height; at < x + width; at += 9) {
      line(pen, "fault", [[at, lane.top + lane.height], [at + lane.height, lane.top]]);
    }
    pen.restore();
  }
}

// Draw one way of a message. A message that does not arrive ends half way, in a cross.
function arrow(pen, event, name, from, sent, to, arrived) {
  const [x1, y1, isChosen] = [xOf(sent), lanes[from].y, event === place.chosen];
  const width = isChosen ? 2.5 : event.kind === "message" || event.mark ? 1.4 : 1;
  const rise = lanes[to].y - y1;
  const [x2, y2] = arrived === null ? [x1 + 9, y1 + clamp(rise * 0.6, -40, 40)] : [xOf(arrived), y1 + rise];
  if (Math.max(x1, x2) < layout.left || Math.min(x1, x2) > layout.width) return;
  targets.push([event, x1, y1, x2, y2]);
  if (arrived === null) {
    line(pen, "bad", [[x1, y1], [x2, y2]], { width, dashes: [2, 2] });
    for (const side of [-3.5, 3.5]) line(pen, "bad", [[x2 - 3.5, y2 - side], [x2 + 3.5, y2 + side]], { width: 1.6 });
    return;
  }
  line(pen, name, [[x1, y1], [x2, y2]], { width, dashes: KINDS[event.kind].dashes });
  const [angle, size] = [Math.atan2(y2 - y1, x2 - x1), 4 + 2 * width];
  pen.fillStyle = colour(name);
  pen.beginPath();
  pen.moveTo(x2, y2);
  for (const turn of [-0.42, 0.42]) pen.lineTo(x2 - size * Math.cos(angle + turn), y2 - size * Math.sin(angle + turn));
  pen.fill();
}

function drawEvent(pen, event) {
  const [x, name] = [xOf(event.at), KINDS[event.kind].colour];
  if (event.target === undefined) {
    const y = lanes[event.lane]?.y ?? ROW / 2 + 1;
    if (event.kind === "log") box(pen, "faint", x - 1, y - 2, 2, 5);
    if (isLoud(event)) write(pen, event.kind === "step" ? "fault" : "bad", "▼", x - 5, y);
    if (event.kind !== "step" || isLoud(event)) targets.push([event, x, y, x, y]);
    return;
  }
  const isPlain = event !== place.chosen && !event.mark;
  pen.globalAlpha = isPlain && event.kind !== "message" && !isLost(event) ? layout.fading : 1;
  arrow(pen, event, name, event.lane, event.at, event.target, event.arrived);
  if (event.replied != null) {
    const y = lanes[event.target].y;
    if (event.replied > event.arrived) line(pen, name, [[xOf(event.arrived), y], [xOf(event.replied), y]], { width: 2 });
    arrow(pen, event, event.isError ? "bad" : name, event.target, event.replied, event.lane, event.answered);
  }
  pen.globalAlpha = 1;
  if (event.kind !== "request") return;
  const y = lanes[event.lane].y;
  pen.fillStyle = colour(event.isError ? "bad" : name);
  pen.beginPath();
  if (event.isError) pen.rect(x - 3, y - 3, 6, 6);
  else pen.arc(x, y, 2.5, 0, 7);
  pen.fill();
  if (event.mark) {
    Object.assign(pen, { strokeStyle: colour("bad"), lineWidth: 2 }).setLineDash([]);
    pen.beginPath();
    pen.arc(x, y, 6.5, 0, 7);
    pen.stroke();
  }
}

function drawLabel(pen, event) {
  const x = xOf(event.at);
  if (isLoud(event)) return label(pen, event.kind === "step" ? "fault" : "bad", event.text, x + 3, [ROW / 2 + 1]);
  const [from, to] = [lanes[event.lane].y, lanes[event.target].y];
  if (event.kind === "request") {
    const text = event.mark ? `${event.mark}: ${event.text}` : summaryOf(event);
    return label(pen, event.mark || event.isError ? "bad" : "request", text, x + 6, [from]);
  }
  const heights = [from + 8, to + 8, from + 21, to + 21].filter((y) => y < layout.height - 6);
  return label(pen, KINDS[event.kind].colour, event.text, xOf(event.end), heights);
}

function drawLabels(pen, visible) {
  const isSparse = visible.length < 60;
  const weightOf = (event) =>
    event === place.chosen ? 0 : event.mark || isLoud(event) ? 1 : event.kind === "message" ? 2 : isSparse ? 3 : 4;
  const wanted = visible.filter((event) => (event.target !== undefined || isLoud(event)) && weightOf(event) < 4);
  const lastAt = new Map(); // A message to all nodes gets one label.
  for (const event of wanted.sort((one, other) => weightOf(one) - weightOf(other)).slice(0, 300)) {
    const x = xOf(event.at);
    if (x < layout.left || Math.abs(x - lastAt.get(event.text)) < 120) continue;
    if (drawLabel(pen, event)) lastAt.set(event.text, x);
  }
}

// Return the events that touch the visible time. Of those that would cover each other, one stays.
function visibleEvents() {
  const seen = new Set();
  const range = [place.from - longest, place.to].map((at) => countWhile(shown, (event) => event.at < at));
  return shown.slice(...range).filter((event) => {
    if (event.end < place.from) return false;
    const cell = Math.round(xOf(event.at) / (range[1] - range[0] > 4000 ? 6 : 1));
    const spot = `${cell} ${event.kind} ${event.lane} ${event.target} ${isLost(event)} ${event.isError}`;
    if (event === place.chosen || isChange(event) || (event.kind === "message" && range[1] - range[0] < 4000)) return true;
    return !seen.has(spot) && seen.add(spot);
  });
}

function draw() {
  drawAxis();
  const [pen, visible] = [penOf("lanes", layout.height), visibleEvents()];
  [targets, taken] = [[], []];
  layout.fading = clamp(14 / visible.length, 0.16, 0.9);
  write(pen, "faint", "story", 0, ROW / 2 + 1);
  if (faults.length) write(pen, "faint", "faults", 0, ROW * 1.5 + 2);
  for (const lane of lanes) {
    const y = lane.kind === "client" ? lane.y : lane.top + BAND / 2 + 3;
    write(pen, lane.kind === "client" ? "faint" : "ink", lane.name, 0, y, layout.left - 6);
  }
  pen.beginPath();
  pen.rect(layout.left, 0, layout.width, layout.height);
  pen.clip();
  for (const at of ticks()) box(pen, "shade", xOf(at), 0, 1, layout.height);
  if (place.chosen) box(pen, "chosen", xOf(place.chosen.at) - 4, 0, 8, layout.height);
  for (const lane of lanes) drawBands(pen, lane);
  for (const fault of faults) drawFault(pen, fault);
  for (const kind of Object.keys(KINDS)) {
    for (const event of visible) if (event.kind === kind) drawEvent(pen, event);
  }
  drawLabels(pen, visible);
  Object.assign(byId("lanes").dataset, { from: place.from, to: place.to, drawn: visible.length });
  keepPlaceSoon();
}

let frame;
function drawSoon() {
  cancelAnimationFrame(frame);
  frame = requestAnimationFrame(draw);
}

// -- the controls -----------------------------------------------------------------------------------------------------

function eventNear(x, y) {
  let [best, least] = [undefined, 9];
  for (const [event, x1, y1, x2, y2] of targets) {
    const share = clamp(((x - x1) * (x2 - x1) + (y - y1) * (y2 - y1)) / ((x2 - x1) ** 2 + (y2 - y1) ** 2 || 1), 0, 1);
    const distance = Math.hypot(x - x1 - share * (x2 - x1), y - y1 - share * (y2 - y1));
    if (distance <= least) [best, least] = [event, distance];
  }
  return best;
}
const eventBefore = (at) => shown[Math.max(countWhile(shown, (event) => event.at <= at) - 1, 0)];

const ACTIONS = {
  previous: () => step(-1),
  next: () => step(1),
  "previous-change": () => step(-1, isChange),
  "next-change": () => step(1, isChange),
  "zoom-in": () => zoom(0.5),
  "zoom-out": () => zoom(2),
  earlier: () => pan(-0.3),
  later: () => pan(0.3),
  whole: viewAll,
  opening: () => open(""),
};
const KEYS = { ArrowLeft: "previous", ArrowRight: "next", "+": "zoom-in", "=": "zoom-in", "-": "zoom-out", 0: "whole" };

function listen() {
  const [canvas, scroller] = [byId("lanes"), byId("scroller")];
  for (const [id, action] of Object.entries(ACTIONS)) byId(id).onclick = action;
  for (const box of Object.keys(BOXES)) {
    byId(box).onchange = () => {
      filter();
      choose(place.chosen, { follows: false });
    };
  }
  onkeydown = (key) => {
    const id = KEYS[key.key];
    if (!id || key.ctrlKey || key.metaKey || key.altKey) return;
    key.preventDefault();
    ((key.shiftKey && ACTIONS[`${id}-change`]) || ACTIONS[id])();
  };
  const onWheel = (wheel) => {
    // Inside another page, the wheel scrolls that page until the reader has clicked into this one.
    if (window !== top && !document.hasFocus()) return;
    if (wheel.offsetX < layout.left) return; // Over the names, it scrolls the lanes.
    wheel.preventDefault();
    const pixels = wheel.deltaMode ? 30 : 1;
    if (Math.abs(wheel.deltaX) > Math.abs(wheel.deltaY)) pan((wheel.deltaX * pixels) / layout.width);
    else zoom(Math.exp(clamp(wheel.deltaY * pixels, -200, 200) / 300), timeAt(wheel.offsetX));
  };
  canvas.addEventListener("wheel", onWheel, { passive: false });
  let drag;
  canvas.onpointerdown = (down) => {
    if (down.button) return;
    drag = { x: down.clientX, y: down.clientY, from: place.from, top: scroller.scrollTop, hasMoved: false };
    canvas.setPointerCapture(down.pointerId);
  };
  canvas.onpointermove = (move) => {
    if (!drag) {
      const event = eventNear(move.offsetX, move.offsetY);
      canvas.title = event ? `${partiesOf(event)} ${summaryOf(event)}` : "";
    } else if ((drag.hasMoved ||= Math.hypot(move.clientX - drag.x, move.clientY - drag.y) > 4)) {
      view(drag.from - (timeAt(move.clientX) - timeAt(drag.x)), place.to - place.from);
      scroller.scrollTop = drag.top - (move.clientY - drag.y);
    }
  };
  canvas.onpointerup = (up) => {
    if (drag && !drag.hasMoved) choose(eventNear(up.offsetX, up.offsetY) ?? eventBefore(timeAt(up.offsetX)), { follows: false });
    drag = undefined;
  };
  canvas.onpointercancel = () => (drag = undefined);
  byId("axis").onclick = (click) => {
    const inWhole = ((click.offsetX - layout.left) / (layout.width - layout.left)) * run.end;
    choose(eventBefore(click.offsetY <= OVERVIEW + 2 ? inWhole : timeAt(click.offsetX)));
  };
  byId("list").onscroll = extendList;
  onhashchange = () => open(location.hash);
  const rearrange = () => {
    arrange();
    draw();
  };
  onresize = byId("suspects").ontoggle = matchMedia("(prefers-color-scheme: dark)").onchange = rearrange;
}

const landmarks = events.filter(isChange);
fillHeader();
arrange();
listen();
open(location.hash);
