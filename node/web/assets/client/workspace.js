// Page of a user who is logged in: navigation, the view that the address names, and uploads.

import { can, connection, logOut, refreshSession, session } from "/web/api.js";
import { openFeed } from "./change_feed.js";
import { element, meter } from "/web/dom.js";
import { readSpace } from "./file_requests.js";
import { FilesView, readBucketPaths } from "./files_view.js";
import { formatSize, visibleName } from "/web/format.js";
import { Navigation, canManage } from "/web/navigation.js";
import { nameOf, readAddress } from "/web/paths.js";
import { t } from "/web/texts.js";
import { clearToast, watchConnection } from "/web/toasts.js";
import { TransfersPanel } from "./transfers_panel.js";
import { uploads } from "./upload_queue.js";
import { startWaitingUploads } from "./upload_start.js";

const SPACE_REFRESH_MS = 60_000;
const SPACE_AFTER_UPLOAD_MS = 1000;

/**
 * Views by their name in addresses. `load` returns the function that builds one:
 * `(opener, address) => {root, open(), close(), title, place}`. Without the `scopes` it would only get refusals.
 */
const VIEWS = {
  files: {
    icon: "folderOutline",
    load: async () => {
      // Mirrors are edited in other views, so a change of the directory needs no new request.
      const buckets = view instanceof FilesView ? view.buckets : readBucketPaths();
      return (opener, address) => new FilesView(address.directory, opener, buckets);
    },
  },
  search: {
    icon: "search",
    scopes: ["file.list"],
    load: async () => (await import("./search_view.js")).searchView,
  },
  shares: {
    icon: "link",
    scopes: ["share.manage", "file.list"],
    load: async () => (await import("./shares_view.js")).sharesView,
  },
  bin: {
    icon: "bin",
    scopes: ["file.delete"],
    load: () => import("./bin_view.js").then(({ BinView }) => (opener) => new BinView(opener)),
  },
  profile: { load: async () => (await import("./profile_view.js")).profileView },
  manage: { load: () => import("/web/manage.js").then(({ manageView }) => (opener) => manageView(opener)) },
};

const dock = document.getElementById("dock");
const space = element("div", { class: "space" });
let spaceTimer;
/** Open workspace: `{loggedOut, manage, look, navigation}`. */
let shown = null;
let view = null;
/** User whose files the page shows. */
let owner = "";
/** Positions in lists, by the step of the browser's history at which the user has left them. */
const positions = new Map();
let step = null;

const isAllowed = (name) => (VIEWS[name].scopes ?? []).every(can);
const hasFiles = () => can("file.list") || can("file.create");

/** Shows the files of the user. `loggedOut` is called when the user has logged out. */
export async function openWorkspace(loggedOut) {
  closeWorkspace();
  clearToast();
  if (owner !== session.me.id) {
    if (owner) forgetUser();
    owner = session.me.id;
    uploads.restore();
  }
  uploads.retryNow();
  const opened = { loggedOut };
  shown = opened;
  const [manage] = await Promise.all([
    canManage() && import("/web/manage.js").catch(() => null),
    openFeed().catch(() => {}),
  ]);
  if (shown !== opened) return;
  opened.manage = manage;
  // A person who manages the exchange begins with its state.
  if (!location.hash && manage && session.me.kind === "account" && can("flow.manage") && can("history.read")) {
    history.replaceState(null, "", "#manage/overview");
  }
  space.hidden = true;
  showNavigation();
  document.getElementById("app").replaceChildren(opened.navigation.root, element("main", { id: "main" }));
  dock.hidden = false;
  showSpaceAfter(0);
  startWaitingUploads();
  await showAddress();
}

/** Removes what the user has seen. Returns false if nobody was logged in. */
export function closeWorkspace() {
  if (!shown) return false;
  closeView();
  shown.navigation?.root.remove();
  document.getElementById("main")?.remove();
  shown = null;
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  dock.hidden = true;
  return true;
}

/** Removes what would mean something else for the next user. */
function forgetUser() {
  uploads.stop();
  positions.clear();
  history.replaceState(null, "", "#/");
  owner = "";
}

function closeView() {
  if (view instanceof FilesView) positions.set(step, view.readPosition());
  view?.close();
  view = null;
}

function managedPlaces() {
  return shown.manage ? shown.manage.places() : [];
}

/** Builds the navigation, and again when the rights or the brand have changed. */
function showNavigation() {
  const look = JSON.stringify([...session.scopes, session.me.brand]);
  if (look === shown.look) return;
  const { loggedOut, navigation: before } = shown;
  const managed = managedPlaces();
  const places = Object.entries(VIEWS)
    .filter(([name, { icon }]) => icon && isAllowed(name) && (name !== "files" || hasFiles() || managed.length === 0))
    .map(([name, { icon }]) => ({ view: name, href: name === "files" ? "#/" : `#${name}`, icon, label: t(name) }));
  const showShortcuts = async () => (await import("./shortcuts.js")).showShortcuts();
  const navigation = new Navigation({
    places: [...places, ...managed],
    menuItems: [
      { icon: "person", label: t("profile"), run: () => (location.hash = "#profile") },
      { icon: "keyboard", label: t("shortcuts"), run: showShortcuts },
      { icon: "book", label: t("apiDocs"), run: () => open("/docs", "_blank", "noopener") },
    ],
    note: space,
    logOut: async () => {
      closeWorkspace();
      forgetUser();
      await logOut().catch(() => {});
      loggedOut();
    },
  });
  Object.assign(shown, { look, navigation });
  if (shown.manage) shown.manage.showFaultCounts(navigation);
  before?.root.replaceWith(navigation.root);
  if (view) navigation.mark(view.place ?? readAddress().view);
}

/** Returns the address to go to instead of one for which the user has no rights, or undefined. */
function detourOf(address) {
  if (!isAllowed(address.view)) return "#/";
  return address.view === "files" && !hasFiles() ? managedPlaces()[0]?.href : undefined;
}

/** Shows the view that the address names. */
async function showAddress() {
  if (!shown?.navigation) return;
  const [address, { hash }, opened] = [readAddress(), location, shown];
  const detour = detourOf(address);
  if (detour) return location.replace(detour);
  if (view instanceof FilesView && view.directory === address.directory) {
    const isAboveList = address.file !== undefined && !view.preview.isOpen;
    if (history.state?.step) ({ step } = history.state);
    else history.replaceState({ step, isAboveList }, "");
    return view.showFile(address.file);
  }
  const build = await VIEWS[address.view].load().catch((error) => {
    console.warn("cannot load the view", error);
    return incompleteView;
  });
  if (shown !== opened || hash !== location.hash) return;
  closeView();
  step = history.state?.step ?? Math.random();
  history.replaceState({ ...history.state, step }, "");
  view = build(shown.navigation.opener(), address);
  const title = view.title ?? (nameOf(address.directory ?? "") || t(address.view));
  document.title = visibleName(`${title} – ${session.me.brand?.name || "filegrid"}`);
  shown.navigation.mark(view.place ?? address.view);
  document.getElementById("main").replaceChildren(view.root);
  return view.open(positions.get(step));
}

function incompleteView(opener) {
  const head = element("header", { class: "view-head" }, opener, element("h1", {}, "filegrid"));
  const message = element("div", { class: "message", role: "alert" }, element("p", {}, t("pageIsIncomplete")));
  return { root: element("div", { class: "view" }, head, message), open() {}, close() {} };
}

/** Shows the used space after some time, if the server tells it. */
function showSpaceAfter(milliseconds) {
  clearTimeout(spaceTimer);
  spaceTimer = setTimeout(async () => {
    if (!shown) return;
    showSpaceAfter(SPACE_REFRESH_MS);
    // Without any request the session would end, even during a long upload.
    if (!can("file.list")) return refreshSession().catch(() => {});
    const { usedBytes, freeBytes } = (await readSpace().catch(() => null)) ?? {};
    if (usedBytes === undefined) return;
    // Without a quota, the free space is that of the server's disk, which concerns no partner.
    const showsFree = session.me.hasQuota || session.me.kind !== "account" || canManage();
    const sizes = { used: formatSize(usedBytes), free: formatSize(freeBytes) };
    space.replaceChildren(element("p", {}, t(showsFree ? "spaceUsed" : "spaceUsedAlone", sizes)));
    if (showsFree) space.prepend(meter(usedBytes, usedBytes + freeBytes, t("space")));
    space.hidden = false;
  }, milliseconds);
}

new TransfersPanel(dock);
watchConnection();
uploads.addEventListener("stored", () => showSpaceAfter(SPACE_AFTER_UPLOAD_MS));
connection.addEventListener("refreshed", () => shown?.navigation && showNavigation());
addEventListener("hashchange", showAddress);
addEventListener("beforeunload", (event) => {
  if (uploads.transfers.some(({ state }) => state === "running" || state === "waiting")) event.preventDefault();
});
