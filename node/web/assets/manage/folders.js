// Settings for the rights and folders of an account, or of a rule of a provider.

import { element } from "/web/dom.js";
import { visibleName } from "/web/format.js";
import { wordsOf } from "./resource_words.js";
import { rowsControl } from "./rows_control.js";

/** @typedef {import("./resource_types.js").Item} Item */
/** @typedef {import("./resource_types.js").Setting} Setting */

const say = wordsOf("folders", {
  folders: ["Folders with other rights", "Ordner mit anderen Rechten"],
  row: ["Folder {count}", "Ordner {count}"],
  addRow: ["Add a folder", "Ordner hinzufügen"],
  name: ["Name for the account", "Name für das Konto"],
  namePlaceholder: ["in", "in"],
  path: ["Shared directory (optional)", "Geteiltes Verzeichnis (optional)"],
  pathPlaceholder: ["/shared/prices", "/shared/prices"],
  pathIsHidden: ["a directory that you cannot see", "ein Verzeichnis, das Sie nicht sehen"],
  rights: ["Rights in it", "Rechte darin"],
  rootRights: ["Other rights outside the folders", "Andere Rechte außerhalb der Ordner"],
  hasRootRights: ["Choose the rights outside the folders one by one", "Rechte außerhalb der Ordner einzeln wählen"],
  noRights: ["no rights", "keine Rechte"],
  rights_list: ["List", "Auflisten"],
  rights_download: ["Download", "Herunterladen"],
  rights_upload: ["Upload", "Hochladen"],
  rights_mkdir: ["Create folders", "Ordner anlegen"],
  rights_overwrite: ["Overwrite", "Überschreiben"],
  rights_delete: ["Delete", "Löschen"],
  rights_rename: ["Rename", "Umbenennen"],
});

const FOLDERS_MAX_COUNT = 64;
const RIGHTS = ["list", "download", "upload", "mkdir", "overwrite", "delete", "rename"];

/** @param {string[]} rights */
function rightsText(rights) {
  return rights.map((right) => say(`rights_${right}`)).join(", ") || say("noRights");
}

/** @param {Item} folder */
function folderText({ name, path, pathHidden, rights }) {
  const shown = pathHidden ? say("pathIsHidden") : path;
  return element("div", {}, visibleName(`${name}${shown ? ` → ${shown}` : ""}: ${rightsText(rights)}`));
}

/** @type {(folder?: Item) => Setting[]} */
function folderSettings(folder) {
  return [
    { name: "name", isRequired: true, isNarrow: true },
    { name: "path", isNarrow: true, isShown: () => !folder?.pathHidden },
    // The server then refuses a change, instead of losing the directory.
    ...(folder?.pathHidden ? [{ name: "pathHidden", type: "flag", label: say("pathIsHidden") }] : []),
    { name: "rights", type: "flags", choices: RIGHTS, initial: ["list", "download"] },
  ];
}

/**
 * Returns the settings `rights` and `folders`, for a form whose words have `foldersFold`.
 * @param {(values: Item) => boolean} [isShown]
 * @returns {Setting[]}
 */
export function folderRightsSettings(isShown = () => true) {
  const shared = { fold: "folders", isShown };
  return [
    {
      ...shared,
      name: "folders",
      label: say("folders"),
      control: rowsControl(folderSettings, say, FOLDERS_MAX_COUNT),
      toApi: (folders) => folders.map((/** @type {Item} */ folder) => ({ rights: [], ...folder })),
      show: (folders) => folders.map(folderText),
    },
    {
      ...shared,
      name: "hasRootRights",
      type: "flag",
      label: say("hasRootRights"),
      isFormOnly: true,
      toForm: ({ rights }) => Boolean(rights),
    },
    {
      ...shared,
      name: "rights",
      type: "flags",
      label: say("rootRights"),
      options: RIGHTS.map((right) => [right, say(`rights_${right}`)]),
      isShown: (values) => values.hasRootRights && isShown(values),
    },
  ];
}

/**
 * Replaces the flag of the form by what it means. An empty list is a set of rights too.
 * @param {Item} body
 * @param {Item} values
 */
export function withRootRights({ hasRootRights, ...body }, values) {
  if (values.hasRootRights && (hasRootRights !== undefined || "rights" in body || "accessRights" in body)) {
    return { ...body, rights: values.rights };
  }
  return body;
}
