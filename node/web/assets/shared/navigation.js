// Navigation at the left side: places, and who is logged in. On small screens a button opens it.

import { can, session } from "./api.js";
import { button, element } from "./dom.js";
import { visibleName } from "./format.js";
import { brandMark, icon } from "./icons.js";
import { openMenu } from "./menu.js";
import { changeLanguage, t } from "./texts.js";

const MANAGED_KINDS = ["user", "webhook", "target", "mirror", "retention", "flow", "key", "expectation", "brand"];

/** Returns true if the user has a scope for one of the pages of `manage.js`. */
export function canManage() {
  const scopes = ["ftpaccount.list", "ftpaccount.update", "history.read"];
  return [...scopes, ...MANAGED_KINDS.map((kind) => `${kind}.manage`)].some(can);
}

/** Returns the link at the top, with the name and logo of the association if it has them. */
function brandLink(href, brand) {
  const logo = brand?.logo ? element("img", { class: "logo", src: brand.logo, alt: "" }) : brandMark();
  return element("a", { class: "brand", href }, logo, element("span", {}, visibleName(brand?.name || "filegrid")));
}

/** Moves the focus to the list of files, or else to the start of the view. */
function focusContent() {
  const main = /** @type {HTMLElement} */ (document.querySelector("main"));
  /** @type {HTMLElement} */
  const content = main.querySelector(".grid:not([hidden]) .row[tabindex='0']") ?? main.querySelector("h1") ?? main;
  if (!content.hasAttribute("tabindex")) content.tabIndex = -1;
  content.focus();
}

export class Navigation {
  /**
   * `places` are `{view, href, icon, label, group}`, where `group` is the heading of several. `menuItems` come first in
   * the menu of the user. `note` stands above the user's name.
   */
  constructor({ places, menuItems = [], note, logOut, brand = session.me?.brand }) {
    this.links = places.map(({ view, href, icon: name, label }) =>
      element("a", { href, "data-view": view }, icon(name), label),
    );
    const entries = places.flatMap(({ group }, index) => [
      group !== places[index - 1]?.group && group && element("p", { class: "place-group" }, group),
      this.links[index],
    ]);
    const name = visibleName(session.name);
    const open = ({ currentTarget }) =>
      openMenu(currentTarget, [
        ...menuItems,
        { icon: "language", label: t("otherLanguage"), run: changeLanguage },
        { icon: "logOut", label: t("logOut"), run: logOut },
      ]);
    this.root = element(
      "nav",
      { class: "side", id: "side", popover: "auto", "aria-label": t("navigation") },
      button(null, t("skipNavigation"), focusContent, { class: "button skip" }),
      brandLink(places[0]?.href, brand),
      element("div", { class: "places" }, entries),
      note,
      element(
        "button",
        { type: "button", class: "account", "aria-haspopup": "menu", onclick: open },
        element("span", { class: "initial", "aria-hidden": "true" }, [...name][0]),
        element("span", { class: "account-name" }, element("span", { class: "unseen" }, t("account"), " "), name),
        icon("more"),
      ),
    );
    this.root.addEventListener("click", (event) => {
      if (event.target.closest("a") && this.root.matches(":popover-open")) this.root.hidePopover();
    });
  }

  /** Returns the button that opens the navigation on small screens. */
  opener() {
    return button("menu", null, undefined, {
      class: "icon-button opener",
      popovertarget: "side",
      "aria-label": t("openNavigation"),
    });
  }

  /** Marks the place that is shown. */
  mark(view) {
    for (const link of this.links) {
      if (link.dataset.view === view) link.setAttribute("aria-current", "page");
      else link.removeAttribute("aria-current");
    }
  }
}
