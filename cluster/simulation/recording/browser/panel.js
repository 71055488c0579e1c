// The header, the list and the panel. Texts of the run go only into text nodes.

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
  const isBad = event.mark || event.isError || isLost(event) || event.kind === "ending";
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
    event.source ? element("code", "", `Sent from ${event.source.replaceAll("\n", "\n      via ")}`) : "",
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
  const counts = Object.entries(run.suspectCounts);
  const total = counts.reduce((sum, [, count]) => sum + count, 0);
  const part = total > run.suspects.length ? ` (${run.suspects.length} are listed)` : "";
  byId("suspects").hidden = !run.suspects.length;
  const sums = counts.map(([kind, count]) => `${COUNTED[kind]}: ${count}`);
  byId("suspects").firstChild.textContent = sums.join(". ") + part;
  for (const [, id, , sentence] of run.suspects) {
    const button = element("button", "", `${seconds(events[id].at)} s: ${sentence}`);
    button.onclick = () => {
      place.chosen = events[id];
      filter();
      choose(events[id]);
    };
    byId("suspects").lastChild.append(button);
  }
}
