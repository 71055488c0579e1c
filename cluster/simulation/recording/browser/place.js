// The reader's place: the visible time, the chosen event and the checkboxes. The address keeps them.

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

function fragmentOfPlace() {
  const boxes = Object.keys(BOXES).filter((box) => byId(box).checked);
  return `#event=${place.chosen?.id ?? ""}&from=${seconds(place.from)}&to=${seconds(place.to)}&show=${boxes}`;
}

let fragmentTimer;
function keepPlaceSoon() {
  clearTimeout(fragmentTimer); // Browsers limit how often a page may change its address.
  fragmentTimer = setTimeout(() => history.replaceState(null, "", fragmentOfPlace()), 150);
}
