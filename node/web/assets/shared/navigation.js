// Navigation at the left side: places, and who is logged in. On small screens a button opens it.

import { session } from "./api.js";
import { button, element } from "./dom.js";
import { visibleName } from "./format.js";
import { brandMark, icon } from "./icons.js";
import { openMenu } from "./menu.js";
import { changeLanguage, t } from "./texts.js";

export class Navigation {
  /**
   * `places` are `{view, href, icon, label}`, and `menuItems` come first in the menu of the user. `note` stands above
   * the user's name.
   */
  constructor({ places, menuItems = [], note, logOut }) {
    this.links = places.map(({ view, href, icon: name, label }) =>
      element("a", { href, "data-view": view }, icon(name), label),
    );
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
      element("a", { class: "brand", href: places[0].href }, brandMark(), "filegrid"),
      element("div", { class: "places" }, this.links),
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
