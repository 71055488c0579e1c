// The buttons, the keys and the mouse, and the start of the page.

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
const KEYS = {
  ArrowLeft: "previous", ArrowRight: "next", "+": "zoom-in", "=": "zoom-in", "-": "zoom-out", 0: "whole",
};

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
    drag = { x: down.clientX, y: down.clientY, start: viewStart(), top: scroller.scrollTop, hasMoved: false };
    canvas.setPointerCapture(down.pointerId);
  };
  canvas.onpointermove = (move) => {
    if (!drag) {
      const event = eventNear(move.offsetX, move.offsetY);
      canvas.title = event ? `${partiesOf(event)} ${summaryOf(event)}` : "";
    } else if ((drag.hasMoved ||= Math.hypot(move.clientX - drag.x, move.clientY - drag.y) > 4)) {
      view(drag.start - ((move.clientX - drag.x) / (layout.width - layout.left)) * viewSpan(), viewSpan());
      scroller.scrollTop = drag.top - (move.clientY - drag.y);
    }
  };
  canvas.onpointerup = (up) => {
    const event = eventNear(up.offsetX, up.offsetY) ?? eventBefore(timeAt(up.offsetX));
    if (drag && !drag.hasMoved) choose(event, { follows: false });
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
