// View of the links that open files to people without an account.

import { call, readPages } from "/web/api.js";
import { choose } from "/web/dialogs.js";
import { showValues } from "/web/form_dialog.js";
import { formatSize, visibleName } from "/web/format.js";
import { nameOf, parentOf } from "/web/paths.js";
import { LiveView, Table, badge, timeOf, twoLines } from "/web/table.js";
import { t } from "/web/texts.js";

function titleOf({ paths }) {
  return paths.length === 1 ? nameOf(paths[0]) || t("files") : t("items", { count: paths.length });
}

function useOf({ access, status }) {
  const downloads = t("downloadCount", { count: status.downloads });
  const uploads = t("uploadCount", { count: status.uploads });
  if (access === "read") return downloads;
  return access === "both" ? twoLines(downloads, uploads) : twoLines(uploads, formatSize(status.uploadedBytes));
}

function endOf({ expiresAt, status }) {
  if (status.endedReason) return badge("idle", t("linkHasEnded"));
  return expiresAt ? timeOf(expiresAt) : t("never");
}

export function sharesView(opener) {
  const show = (share) => showValues(visibleName(titleOf(share)), t("sharesText"), [[t("link"), share.url]]);
  const remove = async ({ id }) => {
    const choices = [{ label: t("deleteLink"), value: true, isDangerous: true }];
    if (await choose(`${t("deleteLink")}?`, t("deleteLinkText"), choices)) await call("DELETE", `/shares/${id}`);
  };
  const table = new Table({
    label: t("shares"),
    read: (pageCount) => readPages("/shares", pageCount),
    emptyText: t("noShares"),
    nameOf: titleOf,
    columns: [
      { label: t("name"), kind: "wide", show: (share) => twoLines(titleOf(share), parentOf(share.paths[0])) },
      {
        label: t("shareAccess"),
        show: ({ access, hasPassword }) => twoLines(t(`access_${access}`), hasPassword && t("hasPassword")),
      },
      { label: t("used"), show: useOf },
      { label: t("ends"), show: endOf },
    ],
    actions: (share) => [
      share.url && { icon: "link", label: t("showLink"), run: () => show(share) },
      { icon: "bin", label: t("deleteLink"), isDangerous: true, run: () => view.run(() => remove(share)) },
    ],
  });
  const view = new LiveView({ opener, title: t("shares"), text: t("sharesText"), parts: [table] });
  return view;
}
