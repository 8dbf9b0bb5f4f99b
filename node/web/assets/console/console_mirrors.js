// Views of the mirrors of all associations, and of the objects that one lacks.

import { call, readPages } from "/web/api.js";
import { associationLink, associationName, banners, consoleView, facts, section, withNames } from "./console_parts.js";
import { troubleOf } from "./console_webhooks.js";
import { element } from "/web/dom.js";
import { formatNumber, formatDuration, formatSize, visibleName } from "/web/format.js";
import { Table, badge, timeOf, twoLines } from "/web/table.js";
import { t } from "/web/texts.js";

const ROUTE = "/admin/mirrors";

/** Returns true if a mirror fails, has stopped by itself, or waits for a decision of its association. */
export function isMirrorInTrouble({ enabled, disabledReason, status }) {
  const isWaiting = status?.heldDeletes || status?.conflicts;
  return Boolean(disabledReason || (enabled && (status?.stoppedReason || status?.failingSince || isWaiting)));
}

const reasonOf = (mirror) =>
  isMirrorInTrouble(mirror) && (troubleOf(mirror) ?? t(mirror.status.heldDeletes ? "deletesAreHeld" : "conflictsWait"));
const directoryOf = ({ root, path }) => (root + path).replace("//", "/");
const copiedOf = ({ status }) =>
  status ? twoLines(formatSize(status.bytes), t("objectCount", { count: status.objects })) : "–";

function stateOf(mirror) {
  const { enabled, status } = mirror;
  if (isMirrorInTrouble(mirror)) return badge("bad", t("failing"));
  if (!enabled) return badge("idle", t("disabled"));
  if (!status) return badge("warn", t("unknown"));
  return status.isCurrent
    ? badge("good", t("current"))
    : badge("warn", t("behind", { time: formatDuration(status.lagSeconds) }));
}

export function mirrorsView(opener) {
  const link = (mirror) => element("a", { href: `#mirrors/${mirror.id}` }, visibleName(directoryOf(mirror)));
  const table = new Table({
    label: t("mirrors"),
    read: async (pageCount) => withNames(await readPages(ROUTE, pageCount)),
    emptyText: t("noMirrors"),
    columns: [
      { label: t("directory"), kind: "wide", show: link },
      { label: t("association"), kind: "wide", show: ({ associationKey }) => associationLink(associationKey) },
      { label: t("state"), kind: "wide", show: (mirror) => twoLines(stateOf(mirror), reasonOf(mirror)) },
      { label: t("atTarget"), kind: "number", show: copiedOf },
    ],
  });
  const tools = [table.filterField((mirror) => [directoryOf(mirror), associationName(mirror.associationKey)])];
  return consoleView({ opener, title: t("mirrors"), text: t("mirrorsText"), tools, parts: [table] });
}

export function mirrorView(opener, id) {
  const [warnings, details] = [banners(), facts()];
  const read = async () => {
    const mirror = await call("GET", `${ROUTE}/${id}`);
    await withNames({ items: [mirror] });
    view.heading.textContent = visibleName(directoryOf(mirror));
    warnings.show([reasonOf(mirror) && ["bad", reasonOf(mirror)]]);
    details.show([
      [t("state"), stateOf(mirror)],
      [t("association"), associationLink(mirror.associationKey)],
      mirror.status && [
        t("atTarget"),
        `${formatSize(mirror.status.bytes)}, ${t("objectCount", { count: mirror.status.objects })}`,
      ],
      mirror.status && [t("missingObjects"), formatNumber(mirror.status.missing)],
    ]);
    return { items: mirror.missingObjects };
  };
  const missing = new Table({
    label: t("missingObjects"),
    read,
    emptyText: t("noMissingObjects"),
    keyOf: ({ path }) => path,
    columns: [
      { label: t("name"), kind: "wide", show: ({ path }) => visibleName(path) },
      { label: t("reason"), kind: "wide", show: ({ reason }) => visibleName(reason ?? t("waiting")) },
      { label: t("since"), show: ({ since }) => timeOf(since) },
    ],
  });
  const view = consoleView({
    opener,
    title: t("mirror"),
    parts: [warnings, details, section(t("missingObjects"), missing)],
  });
  return view;
}
