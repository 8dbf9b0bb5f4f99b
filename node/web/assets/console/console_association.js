// View of one association: usage, settings, accounts and API users.

import { call } from "/web/api.js";
import { associationState } from "./console_associations.js";
import { limitFacts, limitFields, withLimits } from "./console_limits.js";
import { accountsSection, usersSection } from "./console_logins.js";
import {
  code,
  consoleForm,
  consoleView,
  countedBytes,
  facts,
  rememberNames,
  tiles,
  toggleAction,
} from "./console_parts.js";
import { button, iconButton, meter } from "/web/dom.js";
import { formatNumber, formatSize, formatTime, visibleName } from "/web/format.js";
import { openMenu } from "/web/menu.js";
import { t } from "/web/texts.js";

function figuresOf({ usage, maxBytes, maxFiles, binDays }) {
  if (!usage) return [{ label: t("stored"), value: t("unknown"), note: t("homeNodeIsSilent") }];
  const figure = (label, used, max, format) => ({
    label,
    value: format(used),
    note: max ? [meter(used, max, label), t("ofWhole", { whole: format(max) })] : t("noLimit"),
  });
  return [
    figure(t("stored"), countedBytes(usage), maxBytes, formatSize),
    figure(t("entries"), usage.files, maxFiles, formatNumber),
    { label: t("inBin"), value: formatSize(usage.binBytes), note: t("keptForDays", { count: binDays }) },
    { label: t("archived"), value: formatSize(usage.archivedBytes), note: t("archivedNote") },
  ];
}

function factsOf(association) {
  const { id, handle, home, copies, wantedCopies, createdAt, createdBy } = association;
  return [
    [t("state"), associationState(association)],
    [t("associationKey"), code(id)],
    handle && [t("handle"), handle],
    home && [t("homeNode"), code(home)],
    [t("copies"), t("copiesOfWanted", { copies, wantedCopies })],
    createdAt && [t("created"), t("timeBy", { time: formatTime(createdAt), name: createdBy })],
    ...limitFacts(association),
  ];
}

function edit(route, association) {
  const field = (name, options) => ({ name, label: t(name), value: association[name], ...options });
  return consoleForm(t("settings"), {
    fields: [
      field("name", { isRequired: true, isNarrow: true }),
      field("handle", { isNarrow: true, placeholder: t("optional"), hint: t("handleHint") }),
      ...limitFields(association),
      field("binDays", { type: "number", min: 0, placeholder: "7", isNarrow: true }),
      field("keepReplaced", { type: "flag" }),
      field("sharing", { type: "flag" }),
    ],
    action: t("save"),
    save: (_, changed) => call("PATCH", route, withLimits(changed)),
  });
}

/** Deletes an association after the operator has typed its name. */
async function remove(route, { name }) {
  const isDeleted = await consoleForm(t("deleteTitle", { what: t("quoted", { name: visibleName(name) }) }), {
    text: t("deleteAssociationText"),
    fields: [{ name: "typed", label: t("typeName") }],
    action: t("deleteForever"),
    isDangerous: true,
    save: ({ typed }) => {
      if (typed !== name.trim()) throw new Error(t("nameDiffers"));
      return call("DELETE", route);
    },
  });
  if (isDeleted) location.hash = "#associations";
}

export function associationView(opener, key) {
  const route = `/admin/associations/${key}`;
  const [figures, details] = [tiles(), facts()];
  let association;
  const refresh = async () => {
    association = await call("GET", route);
    rememberNames([association]);
    view.heading.textContent = visibleName(association.name);
    figures.show(figuresOf(association));
    details.show(factsOf(association));
    for (const tool of tools) tool.hidden = false;
  };
  const openMore = ({ currentTarget }) => {
    const run = () => view.run(() => remove(route, association));
    // The server deletes only an association that is disabled.
    const deletion = association.enabled ? [] : [{ icon: "bin", label: t("delete"), isDangerous: true, run }];
    openMenu(currentTarget, [toggleAction(view, route, association), ...deletion]);
  };
  const tools = [
    button("rename", t("settings"), () => view.run(() => edit(route, association)), { hidden: true }),
    iconButton("more", t("actions"), openMore, { "aria-haspopup": "menu", hidden: true }),
  ];
  const handle = { run: (action) => view.run(action) };
  const parts = [{ root: figures.root, refresh }, details, accountsSection(handle, route), usersSection(handle, route)];
  const view = consoleView({ opener, title: t("association"), tools, parts });
  return view;
}
