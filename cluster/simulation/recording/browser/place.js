// The reader's place: the visible time, the chosen event and the checkboxes. The address keeps them.

const place = { from: 0, to: 1, chosen: undefined };
let shown = [];
let longest = 0;

function filter() {
  const isOn = Object.fromEntries(Object.keys(BOXES).map((box) => [box, byId(box).checked]));
  const isWanted = (event) => (isOn[KINDS[event.kind].box] ?? true) && (isOn.internals || !isInternal(event));
  shown = events.filter((event) => isWanted(event) || event.mark || event === place.chosen);
  findGaps(shown);
  longest = shown.reduce((most, event) => Math.max(most, event.end - event.at), 0);
}
const indexOfChosen = () => countWhile(shown, (event) => event.id < (place.chosen?.id ?? 0));

const viewStart = () => positionOf(place.from);
const viewSpan = () => positionOf(place.to) - viewStart();

// Show a part of the axis. The arguments are positions (idle.js), whereas `place` holds times.
function view(start, span) {
  const end = positionOf(run.end);
  const margin = Math.max(end * 0.03, SPAN_MIN);
  span = clamp(span, SPAN_MIN, end + 2 * margin);
  start = clamp(start, -margin, end + margin - span);
  [place.from, place.to] = [timeOf(start), timeOf(start + span)];
  drawSoon();
}
const viewTimes = (from, to) => view(positionOf(from), positionOf(to) - positionOf(from));
const viewAll = () => view(-Infinity, Infinity);
const pan = (share) => view(viewStart() + share * viewSpan(), viewSpan());

function zoom(factor, centre) {
  const at = place.chosen?.at;
  centre ??= at >= place.from && at <= place.to ? at : timeOf(viewStart() + viewSpan() / 2);
  factor = Math.max(factor, SPAN_MIN / viewSpan());
  view(positionOf(centre) - (positionOf(centre) - viewStart()) * factor, viewSpan() * factor);
}

function choose(event, { follows = true } = {}) {
  place.chosen = event;
  if (event && follows) {
    const share = (positionOf(event.at) - viewStart()) / viewSpan();
    if (share < 0.02 || share > 0.95) pan(share - 0.3);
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
  filter();
  if (Number.isFinite(to - from) && to > from) viewTimes(from, to);
  else if (named || id !== null) viewTimes(place.chosen.at - before, place.chosen.at + after);
  else viewAll();
  choose(place.chosen, { follows: false });
  scrollToLane(place.chosen?.lane);
}

function fragmentOfPlace() {
  const boxes = Object.keys(BOXES).filter((box) => byId(box).checked);
  return `#event=${place.chosen?.id ?? ""}&from=${seconds(place.from)}&to=${seconds(place.to)}&show=${boxes}`;
}

let fragmentTimer;
function keepPlaceSoon() {
  clearTimeout(fragmentTimer); // Browsers limit how often a page may change its address.
  fragmentTimer = setTimeout(() => history.replaceState(null, "", fragmentOfPlace()), 150);
}
