// The scale of the time axis. Unless "idle time" is checked, each long gap between the shown events is drawn short.

const GAP = 15; // The drawn length of such a gap, in milliseconds.
let gaps = []; // Each is [start, end, the position of the start on the axis].

function findGaps(events) {
  gaps = [];
  if (byId("idle").checked) return;
  const times = events.flatMap((event) => [event.at, event.arrived ?? event.at, event.replied ?? event.at, event.end]);
  let [last, removed] = [0, 0];
  for (const at of Float64Array.from([...times, run.end]).sort()) {
    if (at - last > 2 * GAP) {
      gaps.push([last, at, last - removed]);
      removed += at - last - GAP;
    }
    last = at;
  }
}

function positionOf(at) {
  const [from, to, position] = lastUntil(gaps, at) ?? [];
  if (from === undefined) return at;
  return position + (at < to ? (GAP * (at - from)) / (to - from) : GAP + at - to);
}

function timeOf(position) {
  const [from, to, start] = gaps[countWhile(gaps, (gap) => gap[2] <= position) - 1] ?? [];
  if (from === undefined) return position;
  return position < start + GAP ? from + ((position - start) / GAP) * (to - from) : to + position - start - GAP;
}
