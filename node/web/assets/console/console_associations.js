// View of all associations with their usage.

import { call, readPages } from "/web/api.js";
import {
  addButton,
  associationLink,
  consoleForm,
  consoleView,
  enabledBadge,
  rememberNames,
  usageOf,
} from "./console_parts.js";
import { formatNumber } from "/web/format.js";
import { Table, badge, twoLines } from "/web/table.js";
import { language, t } from "/web/texts.js";

const ROUTE = "/admin/associations";
const ORDER = new Intl.Collator(language, { numeric: true });

export function associationState(association) {
  return association.isBeingDeleted ? badge("warn", t("beingDeleted")) : enabledBadge(association);
}

async function create() {
  const { items } = await readPages("/admin/nodes");
  const usable = items.filter((node) => !node.drained && !node.isDown);
  const nodes = usable.sort((one, other) => one.associations - other.associations);
  const options = nodes.map(({ id, associations }) => [
    id,
    `${id} (${t("associationCount", { count: associations })})`,
  ]);
  const created = await consoleForm(t("newAssociation"), {
    text: t("associationsText"),
    fields: [
      { name: "name", label: t("name"), isRequired: true },
      nodes.length > 1 && { name: "home", label: t("homeNode"), type: "choice", options, hint: t("homeNodeHint") },
    ],
    action: t("create"),
    save: (values) => call("POST", ROUTE, { home: nodes[0]?.id, ...values }),
  });
  if (created) location.hash = `#associations/${created.id}`;
}

export function associationsView(opener) {
  const read = async (pageCount) => {
    const page = await readPages(ROUTE, pageCount);
    rememberNames(page.items);
    page.items.sort((one, other) => ORDER.compare(one.name, other.name));
    return page;
  };
  const table = new Table({
    label: t("associations"),
    read,
    emptyText: t("noAssociations"),
    columns: [
      {
        label: t("name"),
        kind: "wide",
        show: ({ id, handle }) => twoLines(associationLink(id), handle && `@${handle}`),
      },
      { label: t("state"), show: associationState },
      { label: t("stored"), show: usageOf },
      { label: t("entries"), kind: "number", show: ({ usage }) => (usage ? formatNumber(usage.files) : "–") },
      { label: t("accounts"), kind: "number", show: ({ ftpAccounts }) => formatNumber(ftpAccounts) },
      { label: t("apiUsers"), kind: "number", show: ({ apiUsers }) => formatNumber(apiUsers) },
    ],
  });
  const tools = [
    table.filterField(({ id, name, handle }) => [id, name, handle]),
    addButton(t("newAssociation"), () => view.run(create), "button main"),
  ];
  const view = consoleView({ opener, title: t("associations"), text: t("associationsText"), tools, parts: [table] });
  return view;
}
