// Menus. On phones they are a sheet at the bottom of the screen.

import { element } from "./dom.js";
import { icon } from "./icons.js";

const GAP = 4;
const MARGIN = 8;

/**
 * Opens a menu at a point `{x, y}` or at an element. Items are `{icon, label, keys, isDangerous, run}`; null is a line
 * between two groups.
 */
export function openMenu(place, items) {
  const before = document.activeElement;
  const menu = element("div", { class: "menu", role: "menu", popover: "auto" });
  for (const item of items) {
    if (!item) {
      menu.append(element("hr", {}));
      continue;
    }
    const run = () => {
      menu.hidePopover();
      item.run();
    };
    const keys = item.keys && element("kbd", { "aria-hidden": "true" }, item.keys);
    const attributes = { type: "button", role: "menuitem", tabindex: -1, onclick: run };
    if (item.isDangerous) attributes.class = "dangerous";
    menu.append(element("button", attributes, icon(item.icon), element("span", {}, item.label), keys));
  }
  const buttons = [...menu.querySelectorAll("button")];
  menu.addEventListener("keydown", (event) => {
    const index = buttons.indexOf(document.activeElement);
    const next = { ArrowDown: index + 1, ArrowUp: index - 1, Home: 0, End: buttons.length - 1 }[event.key];
    if (event.key === "Tab") menu.hidePopover();
    if (next === undefined) return;
    event.preventDefault();
    event.stopPropagation();
    buttons.at(next % buttons.length).focus();
  });
  menu.addEventListener("toggle", (event) => {
    if (event.newState !== "closed") return;
    const hadFocus = menu.contains(document.activeElement) || document.activeElement === document.body;
    menu.remove();
    if (hadFocus) before?.focus();
  });
  // Screen readers find it in the same part of the page as its button.
  (document.querySelector("main") ?? document.body).append(menu);
  menu.showPopover();
  position(menu, place);
  buttons[0].focus();
}

/** Places a menu below its button or point, or above if there is no room. */
function position(menu, place) {
  const isPoint = "x" in place && !(place instanceof Element);
  const box = isPoint ? new DOMRect(place.x, place.y) : place.getBoundingClientRect();
  const { offsetWidth: width, offsetHeight: height } = menu;
  // A menu at the right side of the page grows to the left.
  const isRight = !isPoint && box.left + width > innerWidth - MARGIN;
  const left = isRight ? box.right - width : box.left;
  const below = box.bottom + GAP;
  const top = below + height > innerHeight - MARGIN ? box.top - GAP - height : below;
  menu.style.setProperty("--left", `${Math.max(MARGIN, Math.min(left, innerWidth - width - MARGIN))}px`);
  menu.style.setProperty("--top", `${Math.max(MARGIN, top)}px`);
}
