// View of the operators, each of whom has a token.

import { call, readPages } from "/web/api.js";
import { addButton, consoleForm, consoleView, deleteAction } from "./console_parts.js";
import { showValues } from "/web/form_dialog.js";
import { Table, timeOf, twoLines } from "/web/table.js";
import { t } from "/web/texts.js";

const ROUTE = "/admin/operators";

async function create() {
  const created = await consoleForm(t("newOperator"), {
    fields: [{ name: "name", label: t("name"), isRequired: true, hint: t("operatorNameHint") }],
    action: t("create"),
    save: (values) => call("POST", ROUTE, values),
  });
  if (created) await showValues(t("tokenOf", { name: created.name }), t("tokenText"), [[t("token"), created.token]]);
}

export function operatorsView(opener) {
  const table = new Table({
    label: t("operators"),
    read: () => readPages(ROUTE),
    nameOf: ({ name }) => name,
    columns: [
      { label: t("name"), kind: "wide", show: ({ name, isCaller }) => twoLines(name, isCaller && t("thatIsYou")) },
      { label: t("created"), show: ({ createdAt }) => timeOf(createdAt) },
      { label: t("createdBy"), kind: "wide", show: ({ createdBy }) => createdBy ?? t("firstStart") },
    ],
    // The first operator cannot be deleted.
    actions: ({ name, createdBy }) => [
      createdBy && deleteAction(view, `${ROUTE}/${name}`, name, t("deleteOperatorText")),
    ],
  });
  const tools = [addButton(t("newOperator"), () => view.run(create), "button main")];
  const view = consoleView({ opener, title: t("operators"), text: t("operatorsText"), tools, parts: [table] });
  return view;
}
