// Accounts and API users of an association.

import { call, readPages } from "/web/api.js";
import { limitFields, withLimits } from "./console_limits.js";
import {
  addButton,
  code,
  confirm,
  consoleForm,
  deleteAction,
  enabledBadge,
  section,
  toggleAction,
  usageOf,
} from "./console_parts.js";
import { showValues } from "/web/form_dialog.js";
import { visibleName } from "/web/format.js";
import { Table, badge, twoLines } from "/web/table.js";
import { t } from "/web/texts.js";

const RIGHTS = ["RW", "RO", "WO"];
const FILE_SCOPES = ["file.create", "file.read", "file.list", "file.rename", "file.delete"];
const SCOPES = [
  ...FILE_SCOPES,
  ...["event.read", "history.read", "link.create", "share.manage", "edge"],
  ...["create", "get", "list", "update", "delete"].map((verb) => `ftpaccount.${verb}`),
  ...["webhook", "target", "mirror", "retention", "expectation", "flow", "key"].map((noun) => `${noun}.manage`),
];

/** Shows the form for a new account, or for one that exists. */
function editAccount(method, route, account) {
  const isNew = method === "POST";
  const field = (name, options) => ({ name, label: t(name), value: account[name], isNarrow: true, ...options });
  const options = RIGHTS.map((rights) => [rights, t(`rights_${rights}`)]);
  return consoleForm(isNew ? t("newAccount") : visibleName(account.username), {
    fields: [
      field("username", { isRequired: true }),
      field("password", { type: "password", placeholder: account.hasPassword ? t("unchanged") : undefined }),
      field("accessRights", { type: "choice", options }),
      field("chroot", { isRequired: true }),
      field("rsaKey", { type: "lines", isNarrow: false, placeholder: "ssh-ed25519 AAAA…", hint: t("rsaKeyHint") }),
      field("description", { isNarrow: false }),
      ...limitFields(account),
    ],
    action: t(isNew ? "create" : "save"),
    save: ({ accessRights, chroot }, changed) =>
      call(method, route, withLimits(isNew ? { accessRights, chroot, ...changed } : changed)),
  });
}

export function accountsSection(view, association) {
  const route = `${association}/accounts`;
  const actions = (account) => {
    const own = `${route}/${account.id}`;
    // Lists omit the keys.
    const edit = async () => editAccount("PATCH", own, await call("GET", own));
    return [
      { icon: "rename", label: t("edit"), run: () => view.run(edit) },
      toggleAction(view, own, account),
      deleteAction(view, own, account.username, t("deleteAccountText")),
    ];
  };
  const table = new Table({
    label: t("accounts"),
    read: (pageCount) => readPages(route, pageCount),
    emptyText: t("noAccounts"),
    nameOf: ({ username }) => username,
    columns: [
      { label: t("login"), kind: "wide", show: ({ login, description }) => twoLines(login, description) },
      { label: t("state"), show: enabledBadge },
      { label: t("accessRights"), kind: "wide", show: (one) => twoLines(t(`rights_${one.accessRights}`), one.chroot) },
      { label: t("stored"), show: usageOf },
    ],
    actions,
  });
  const create = () => view.run(() => editAccount("POST", route, { accessRights: "RW", chroot: "/" }));
  const filter = table.filterField(({ login, description, chroot }) => [login, description, chroot]);
  return section(t("accounts"), table, filter, addButton(t("newAccount"), create));
}

/** Shows the form for a new API user, or for one that exists. */
function editUser(method, route, { accessKey, description, root, scopes }) {
  const granted = scopes.split(" ");
  // A later version may know more scopes, which a change must not remove.
  const options = [...new Set([...SCOPES, ...granted])].filter(Boolean);
  return consoleForm(accessKey ?? t("newApiUser"), {
    fields: [
      { name: "description", label: t("description"), value: description, isNarrow: true },
      { name: "root", label: t("chroot"), value: root, isRequired: true, isNarrow: true },
      { name: "scopes", label: t("scopes"), type: "flags", value: granted, options },
    ],
    action: t(accessKey ? "save" : "create"),
    save: (values) => call(method, route, { ...values, scopes: values.scopes.join(" ") }),
  });
}

function showKeys(keys) {
  const names = ["associationKey", "accessKey", "secretKey"];
  return showValues(
    t("keysTitle"),
    t("keysText"),
    names.map((name) => [t(name), keys[name]]),
  );
}

function userState(user) {
  return user.expiresAt && user.expiresAt <= Date.now() ? badge("idle", t("expired")) : enabledBadge(user);
}

export function usersSection(view, association) {
  const route = `${association}/users`;
  const actions = (user) => {
    const own = `${route}/${user.id}`;
    const rotate = async () => {
      if (await confirm(`${t("rotate")}?`, t("rotateText"), t("rotate")))
        await showKeys(await call("POST", `${own}/rotate`));
    };
    return [
      { icon: "rename", label: t("edit"), run: () => view.run(() => editUser("PATCH", own, user)) },
      { icon: "key", label: t("rotate"), run: () => view.run(rotate) },
      toggleAction(view, own, user),
      deleteAction(view, own, user.accessKey, t("deleteUserText")),
    ];
  };
  const table = new Table({
    label: t("apiUsers"),
    read: (pageCount) => readPages(route, pageCount),
    emptyText: t("noApiUsers"),
    nameOf: ({ accessKey }) => accessKey,
    columns: [
      { label: t("accessKey"), show: ({ accessKey, description }) => twoLines(code(accessKey), description) },
      { label: t("state"), show: userState },
      { label: t("rootAndScopes"), kind: "wide", show: ({ root, scopes }) => twoLines(root, scopes) },
    ],
    actions,
  });
  const create = async () => {
    const keys = await editUser("POST", route, { root: "/", scopes: FILE_SCOPES.join(" ") });
    if (keys) await showKeys(keys);
  };
  return section(
    t("apiUsers"),
    table,
    addButton(t("newApiUser"), () => view.run(create)),
  );
}
