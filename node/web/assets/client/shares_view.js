// View of the links that open files to people without an account.

import { call, can, readPages, session } from "/web/api.js";
import { choose } from "/web/dialogs.js";
import { showValues } from "/web/form_dialog.js";
import { formatNumber, formatSize, formatTime } from "/web/format.js";
import { parentOf } from "/web/paths.js";
import { editShare, titleOf } from "./share_dialog.js";
import { explainEnding } from "/web/share_endings.js";
import { LiveView, Table, badge, timeOf, twoLines } from "/web/table.js";
import { t } from "/web/texts.js";

/** @typedef {import("./share_dialog.js").Share} Share */

/**
 * Returns a number of uses, as in "3 downloads" or "3 of 5 downloads".
 * @param {string} key
 * @param {number} count
 * @param {number | null} limit
 */
function countOf(key, count, limit) {
  if (limit === null) return t(key, { count });
  return t("linkUseOf", { used: formatNumber(count), limit: t(key, { count: limit }) });
}

/**
 * Returns the path of the folder that has the shared entries, unless that is the top one.
 * @param {Share} share
 */
function folderOf({ paths }) {
  const folder = parentOf(paths[0] ?? "/");
  return folder !== "/" && folder;
}

/** @param {Share} share */
function useOf({ access, status, maxDownloads, maxUploads, maxBytes }) {
  const downloads = countOf("downloadCount", status.downloads, maxDownloads);
  const uploads = countOf("uploadCount", status.uploads, maxUploads);
  if (access === "read") return downloads;
  if (access === "both") return twoLines(downloads, uploads);
  const bytes = { used: formatSize(status.uploadedBytes), limit: formatSize(maxBytes ?? 0) };
  return twoLines(uploads, maxBytes === null ? bytes.used : t("linkUseOf", bytes));
}

/** @param {Share} share */
function stateOf({ expiresAt, status: { endedReason, endedCode } }) {
  if (endedReason) return twoLines(badge("idle", t("linkHasEnded")), explainEnding(endedCode) ?? endedReason);
  const end = expiresAt ? t("linkUntil", { time: formatTime(expiresAt) }) : t("linkHasNoEnd");
  return twoLines(badge("good", t("linkWorks")), end);
}

/** @param {Share} share */
async function remove({ id }) {
  const choices = [{ label: t("deleteLink"), value: true, isDangerous: true }];
  if (await choose(`${t("deleteLink")}?`, t("deleteLinkText"), choices)) await call("DELETE", `/shares/${id}`);
}

/**
 * @param {Share} share
 * @param {(action: () => unknown) => void} run Runs an action, and refreshes the list.
 */
function actionsOf(share, run) {
  const show = () => showValues(titleOf(share), t("sharesText"), [[t("link"), share.url]]);
  const toggle = () => call("PATCH", `/shares/${share.id}`, { enabled: !share.enabled });
  const showHistory = () => location.assign(`#manage/history?share=${share.id}`);
  const [icon, toggleKey] = share.enabled ? ["pause", "linkTurnOff"] : ["resume", "linkTurnOn"];
  // An account needs no scope to see the downloads of its links.
  const hasHistory = can("history.read") || session.me?.kind === "account";
  return [
    share.url && { icon: "link", label: t("showLink"), run: show },
    { icon: "rename", label: t("linkEdit"), run: () => run(() => editShare(share)) },
    hasHistory && { icon: "history", label: t("history"), run: showHistory },
    { icon, label: t(toggleKey), run: () => run(toggle) },
    { icon: "bin", label: t("deleteLink"), isDangerous: true, run: () => run(() => remove(share)) },
  ];
}

/** @param {HTMLElement} opener */
export function sharesView(opener) {
  /** @type {{label: string, kind?: string, show: (share: Share) => unknown}[]} */
  const columns = [
    { label: t("name"), kind: "wide", show: (share) => twoLines(titleOf(share), folderOf(share)) },
    {
      label: t("shareAccess"),
      show: ({ access, hasPassword }) => twoLines(t(`access_${access}`), hasPassword && t("hasPassword")),
    },
    { label: t("linkCreator"), show: ({ createdBy, createdAt }) => twoLines(createdBy, timeOf(createdAt)) },
    { label: t("used"), show: useOf },
    { label: t("linkState"), show: stateOf },
  ];
  const table = new Table({
    label: t("shares"),
    read: (pageCount) => readPages("/shares", pageCount),
    emptyText: t("noShares"),
    nameOf: titleOf,
    columns,
    actions: (share) => actionsOf(share, (action) => view.run(action)),
  });
  const tools = [
    table.filterField((/** @type {Share} */ share) => [
      ...share.paths,
      share.createdBy,
      share.message,
      share.description,
    ]),
  ];
  /** @type {LiveView} */
  const view = new LiveView({ opener, title: t("shares"), text: t("sharesText"), tools, parts: [table] });
  return view;
}
