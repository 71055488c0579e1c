// The canvases of the axis and of the lanes. They show only the visible time.

const FONT = "12px system-ui, sans-serif";
const [BAND, ROW, OVERVIEW, AXIS] = [17, 16, 12, 32];
const layout = { left: 0, width: 0, top: 0, height: 0, colours: {} };
let targets = []; // The drawn lines and points, for clicks: [event, x1, y1, x2, y2].
let taken = []; // The boxes of the drawn labels.

const xOf = (at) => layout.left + ((positionOf(at) - viewStart()) / viewSpan()) * (layout.width - layout.left);
const timeAt = (x) => timeOf(viewStart() + ((x - layout.left) / (layout.width - layout.left)) * viewSpan());
const colour = (name) => (layout.colours[name] ??= getComputedStyle(document.body).getPropertyValue(`--${name}`));

function arrange() {
  const pen = byId("lanes").getContext("2d");
  const clients = lanes.filter((lane) => lane.kind === "client").length;
  const others = ["header", "nav", "#legend"].reduce((sum, name) => sum + document.querySelector(name).offsetHeight, 0);
  const below = parseFloat(getComputedStyle(document.querySelector("main")).flexBasis);
  layout.top = ROW * (1 + faultRows.length) + 4;
  const room = document.body.clientHeight - others - below - AXIS - layout.top - 44;
  const clientHeight = clamp(Math.floor(room / (clients + 2.4 * (lanes.length - clients))), 13, 26);
  const nodeHeight = clamp(Math.floor((room - clients * clientHeight) / (lanes.length - clients)), 35, 54);
  layout.height = layout.top;
  for (const lane of lanes) {
    lane.height = lane.kind === "client" ? clientHeight : nodeHeight;
    lane.top = layout.height;
    lane.y = lane.top + (lane.kind === "client" ? lane.height / 2 : BAND + 4);
    layout.height += lane.height;
  }
  if (!isOfServers) layout.height += ROW; // For the lengths of the gaps.
  pen.font = FONT;
  layout.left = clamp(Math.max(...lanes.map((lane) => pen.measureText(lane.name).width)) + 14, 72, 170);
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
// With `keepsOrder`, it stands left of the point only at the right edge. Otherwise a claim could seem to precede its vote.
function label(pen, name, text, x, heights, ground = "paper", keepsOrder = false) {
  text = text.replace(/\b([0-9a-f]{6})[0-9a-f]{34}\b/g, "$1…");
  text = text.length > 48 ? `${text.slice(0, 47)}…` : text;
  const width = pen.measureText(text).width + 4;
  const sides = [x + 7, x - width - 7].filter((left) => left >= layout.left && left + width <= layout.width);
  for (const left of keepsOrder ? sides.slice(0, 1) : sides) {
    for (const y of heights) {
      if (taken.some(([x1, x2, other]) => left < x2 && left + width > x1 && Math.abs(y - other) < 13)) continue;
      taken.push([left, left + width, y]);
      pen.globalAlpha = 0.88;
      box(pen, ground, left, y - 6.5, width, 13);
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
  if (gaps.length) {
    const length = Math.floor((layout.width - layout.left) / 100);
    const times = Array.from({ length }, (_, index) => Math.round(timeAt(layout.left + 50 + 100 * index)));
    return [...new Set(times)].filter((at) => at >= 0);
  }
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
  for (const { from, to } of faults) box(pen, "fault", inWhole(from), OVERVIEW - 2, inWhole(to) - inWhole(from), 2);
  for (const event of landmarks) {
    const name = event.mark || event.kind === "failure" ? "bad" : isLoud(event) ? "fault" : "faint";
    box(pen, name, inWhole(event.at), 3, 2, 6);
  }
  for (const at of ticks()) {
    const text = `${at / 1000} s`;
    write(pen, "faint", text, xOf(at) - pen.measureText(text).width / 2, AXIS - 8);
  }
}

function drawGaps(pen) {
  for (const [from, to] of gaps) {
    const [x, width] = stretch(from, to);
    if (!(width > 8)) continue;
    box(pen, "shade", x + 3, 0, width - 6, layout.height);
    write(pen, "faint", `+${(to - from) / 1000} s`, x + 6, layout.height - ROW / 2, width - 10);
  }
}

function drawBands(pen, lane) {
  const [top, height] = lane.kind === "client" ? [lane.top + 1, lane.height - 2] : [lane.top + 2, BAND];
  const first = Math.max(countWhile(lane.bands, (band) => band[0] <= place.from) - 1, 0);
  line(pen, "line", [[layout.left, lane.y], [layout.width, lane.y]]);
  for (let index = first; lane.bands[index]?.[0] <= place.to; index++) {
    const [from, role, , epoch, , note, whole] = lane.bands[index];
    const [x, width] = stretch(from, lane.bands[index + 1]?.[0] ?? run.end);
    if (!width || role === "running" || role === "ended") continue;
    box(pen, role, x, top, width, height);
    if (from >= place.from) box(pen, "ink", x, top, 1, height);
    if (note && role !== "down") box(pen, "fault", x, top + height - 2, width, 2);
    pen.font = role === "master" ? `600 ${FONT}` : FONT;
    const choices = [[whole], [role, epoch, note], [role, note], [note || role], [note.split(": ").at(-1) || role]]
      .map((parts) => parts.filter(Boolean).join(", "));
    const text = choices.find((each) => pen.measureText(each).width <= width - 8) ?? choices.at(-1);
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
  if (isChosen) line(pen, "chosen", [[x1, y1], [x2, y2]], { width: 8 });
  if (event.kind === "message") box(pen, name, x1 - 2, y1 - 2, 4, 4);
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
    if (event.kind === "ending") label(pen, "bad", "ended", x, [y]);
    if (event.kind === "ending") box(pen, "bad", x - 1, y - 6, 3, 12);
    if (isLoud(event)) write(pen, event.kind === "step" ? "fault" : "bad", "▼", x - 5, y);
    if (isLoud(event)) taken.push([x - 4, x + 4, y]);
    if (event.kind !== "step" || isLoud(event)) targets.push([event, x, y, x, y]);
    return;
  }
  const isPlain = event !== place.chosen && !event.mark;
  pen.globalAlpha = !isPlain || isLost(event) ? 1 : Math.max(layout.fading, event.kind === "message" ? 0.55 : 0);
  arrow(pen, event, name, event.lane, event.at, event.target, event.arrived);
  if (event.replied != null) {
    const y = lanes[event.target].y;
    line(pen, name, [event.arrived, event.replied].map((at) => [xOf(at), y]), { width: 2 });
    arrow(pen, event, event.isError ? "bad" : name, event.target, event.replied, event.lane, event.answered);
  }
  pen.globalAlpha = 1;
  if (event.kind !== "request") return;
  const y = lanes[event.lane].y;
  if (event.answered > event.at) line(pen, name, [[x, y], [xOf(event.answered), y]], { width: 2 });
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
    if (!taken.some(([x1, x2, other]) => other === y && x > x1 - 14 && x < x2 + 14)) taken.push([x - 6, x + 6, y]);
  }
}

function drawLabel(pen, event) {
  const x = xOf(event.at);
  if (isLoud(event)) return label(pen, event.kind === "step" ? "fault" : "bad", event.text, x, [ROW / 2 + 1]);
  const [from, ground] = [lanes[event.lane].y, event === place.chosen ? "chosen" : "paper"];
  if (event.kind === "request") {
    const text = event.mark ? `${event.mark}: ${event.text}` : summaryOf(event);
    return label(pen, event.mark || event.isError ? "bad" : "request", text, x, [from], ground);
  }
  const heights = [from + 8, from + 21].filter((y) => y < lanes[event.lane].top + lanes[event.lane].height + 4);
  const isShort = event.kind === "message" && layout.width < 900;
  const text = isShort ? event.text.replace(/^FAILOVER_|^P[IO]NG: |, epoch \d+$/g, "") : event.text;
  return label(pen, KINDS[event.kind].colour, text, x, heights, ground, true);
}

function drawLabels(pen, visible) {
  const isSparse = visible.length < layout.width / 22;
  const weightOf = (event) => {
    const reasons = [event === place.chosen, event.mark || isLoud(event), event.kind === "message"];
    return [...reasons, isSparse || (event.isError && visible.length < 150), true].findIndex(Boolean);
  };
  const wanted = visible.filter((event) => (event.target !== undefined || isLoud(event)) && weightOf(event) < 4);
  const lastAt = new Map(); // A message to all nodes gets one label.
  for (const event of wanted.sort((one, other) => weightOf(one) - weightOf(other)).slice(0, 300)) {
    const x = xOf(event.at);
    const saying = `${event.lane} ${event.text}`;
    if (x < layout.left || Math.abs(x - lastAt.get(saying)) < 120) continue;
    if (drawLabel(pen, event)) lastAt.set(saying, x);
  }
}

// Return the events that touch the visible time. Of those that would cover each other, one stays.
function visibleEvents() {
  const seen = new Set();
  const range = [place.from - longest, place.to].map((at) => countWhile(shown, (event) => event.at < at));
  const isCrowded = range[1] - range[0] > 4000;
  return shown.slice(...range).filter((event) => {
    if (event.end < place.from) return false;
    if (event === place.chosen || isChange(event) || (event.kind === "message" && !isCrowded)) return true;
    const cell = Math.round(xOf(event.at) / (isCrowded ? 6 : 1));
    const spot = `${cell} ${event.kind} ${event.lane} ${event.target} ${isLost(event)} ${event.isError}`;
    return !seen.has(spot) && seen.add(spot);
  });
}

let frame;
function draw() {
  cancelAnimationFrame(frame);
  drawAxis();
  const [pen, visible] = [penOf("lanes", layout.height), visibleEvents()];
  [targets, taken] = [[], []];
  layout.fading = clamp(14 / visible.length, 0.16, 0.9);
  write(pen, "faint", "steps", 0, ROW / 2 + 1);
  if (faults.length) write(pen, "faint", "faults", 0, ROW * 1.5 + 2);
  for (const lane of lanes) {
    const y = lane.kind === "client" ? lane.y : lane.top + BAND / 2 + 3;
    write(pen, lane.kind === "client" ? "faint" : "ink", lane.name, 0, y, layout.left - 6);
  }
  pen.beginPath();
  pen.rect(layout.left, 0, layout.width, layout.height);
  pen.clip();
  for (const at of ticks()) box(pen, "shade", xOf(at), 0, 1, layout.height);
  drawGaps(pen);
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

function drawSoon() {
  cancelAnimationFrame(frame);
  frame = requestAnimationFrame(draw);
}
