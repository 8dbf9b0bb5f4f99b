// Texts of the page in English and German.
//
// `{name}` stands for a value. In "{count} item|{count} items" the number in `count` selects one of the two.

const TEXTS = {
  // Login
  logIn: ["Log in", "Anmelden"],
  loginTitle: ["Log in to {name}", "Bei {name} anmelden"],
  loginText: ["Use the same name and password as for FTP and SFTP.", "Mit Name und Passwort wie für FTP und SFTP."],
  accountName: ["Account", "Konto"],
  password: ["Password", "Passwort"],
  associationKey: ["Association key", "Association-Key"],
  accessKey: ["Access key", "Access-Key"],
  secretKey: ["Secret key", "Secret-Key"],
  useKeys: ["Use API keys", "API-Schlüssel verwenden"],
  useAccount: ["Use an account", "Konto verwenden"],
  showSecret: ["Show", "Anzeigen"],
  hideSecret: ["Hide", "Verbergen"],
  wrongPassword: ["This name and password do not match.", "Name und Passwort passen nicht zusammen."],
  wrongKeys: ["These keys do not match.", "Diese Schlüssel passen nicht zusammen."],
  loginNeedsTls: [
    "The server accepts passwords only over an encrypted connection. Open this page with https://.",
    "Der Server nimmt Passwörter nur verschlüsselt an. Öffnen Sie diese Seite mit https://.",
  ],
  pageIsIncomplete: [
    "A part of this page could not be loaded. Reload it.",
    "Ein Teil dieser Seite ließ sich nicht laden. Laden Sie sie neu.",
  ],
  sessionEnded: ["Your session has ended. Log in to continue.", "Ihre Sitzung ist zu Ende. Melden Sie sich wieder an."],

  // Navigation
  navigation: ["Navigation", "Navigation"],
  openNavigation: ["Open navigation", "Navigation öffnen"],
  files: ["Files", "Dateien"],
  bin: ["Bin", "Papierkorb"],
  account: ["Account", "Konto"],
  profile: ["Profile", "Profil"],
  manage: ["Manage", "Verwalten"],
  history: ["History", "Verlauf"],
  historyOf: ["History of {name}", "Verlauf von {name}"],
  search: ["Search", "Suche"],
  apiDocs: ["API documentation", "API-Dokumentation"],
  logOut: ["Log out", "Abmelden"],
  space: ["Used space", "Belegter Speicher"],
  spaceUsedAlone: ["{used} used", "{used} belegt"],
  skipNavigation: ["Skip the navigation", "Navigation überspringen"],
  inBucket: ["In a bucket", "Im Bucket"],
  spaceUsed: ["{used} used, {free} free", "{used} belegt, {free} frei"],
  messages: ["Messages and uploads", "Meldungen und Uploads"],
  otherLanguage: ["Deutsch", "English"],
  shortcuts: ["Keyboard shortcuts", "Tastenkürzel"],
  deleteKey: ["Del", "Entf"],

  // List
  name: ["Name", "Name"],
  size: ["Size", "Größe"],
  modified: ["Modified", "Geändert"],
  actions: ["Actions", "Aktionen"],
  actionsFor: ["Actions for {name}", "Aktionen für {name}"],
  selectAll: ["Select all", "Alle auswählen"],
  selectEntry: ["Select {name}", "{name} auswählen"],
  path: ["Folder path", "Ordnerpfad"],
  entriesOf: ["Contents of {name}", "Inhalt von {name}"],
  folderOpened: ["{name}, {count} item|{name}, {count} items", "{name}, {count} Eintrag|{name}, {count} Einträge"],
  items: ["{count} item|{count} items", "{count} Eintrag|{count} Einträge"],
  itemsFound: ["{count} item found|{count} items found", "{count} Eintrag gefunden|{count} Einträge gefunden"],
  selected: ["{count} selected", "{count} ausgewählt"],
  clearSelection: ["Clear selection", "Auswahl aufheben"],
  filter: ["Filter", "Filtern"],
  filterLabel: ["Filter this folder by name", "Diesen Ordner nach Namen filtern"],
  clearFilter: ["Clear filter", "Filter aufheben"],
  nothingFound: ["No name contains “{text}”", "Kein Name enthält „{text}“"],
  filterIsLocal: ["Only this folder was searched.", "Nur dieser Ordner wurde durchsucht."],
  searchBelow: ["Search subfolders", "Unterordner durchsuchen"],
  emptyTitle: ["This folder is empty", "Dieser Ordner ist leer"],
  emptyText: [
    "Drop files or folders here, or choose them.",
    "Ziehen Sie Dateien oder Ordner hierher, oder wählen Sie sie aus.",
  ],
  uploadOnlyTitle: ["Upload files", "Dateien hochladen"],
  uploadOnlyText: [
    "Drop files here, or choose them. This account does not show what is stored.",
    "Ziehen Sie Dateien hierher, oder wählen Sie sie aus. Dieses Konto zeigt nicht an, was gespeichert ist.",
  ],
  readOnly: ["You can view and download", "Ansehen und herunterladen"],
  namesOnly: ["You can see names, but open no file", "Sie sehen Namen, können aber keine Datei öffnen"],
  noFileRights: ["This login has no access to files", "Diese Anmeldung hat keinen Zugriff auf Dateien"],
  fileGone: ["“{name}” is no longer in this folder.", "„{name}“ ist nicht mehr in diesem Ordner."],
  folderGone: ["This folder no longer exists", "Diesen Ordner gibt es nicht mehr"],
  openParent: ["Open the folder above", "Übergeordneten Ordner öffnen"],
  cannotList: ["Cannot open this folder", "Der Ordner lässt sich nicht öffnen"],
  tryAgain: ["Try again", "Nochmals versuchen"],
  loading: ["Loading", "Wird geladen"],
  today: ["Today, {time}", "Heute, {time}"],
  yesterday: ["Yesterday, {time}", "Gestern, {time}"],
  seconds: ["{count} s", "{count} s"],
  minutes: ["{count} min", "{count} min"],
  hours: ["{count} h {minutes} min", "{count} h {minutes} min"],

  // Changes
  open: ["Open", "Öffnen"],
  download: ["Download", "Herunterladen"],
  storeInBucket: ["Store in a bucket", "Im Bucket speichern"],
  newFolder: ["New folder", "Neuer Ordner"],
  create: ["Create", "Anlegen"],
  rename: ["Rename", "Umbenennen"],
  newName: ["New name", "Neuer Name"],
  move: ["Move", "Verschieben"],
  copy: ["Copy", "Kopieren"],
  delete: ["Delete", "Löschen"],
  undo: ["Undo", "Rückgängig"],
  undoHint: ["Press Control Z to undo.", "Mit Strg Z machen Sie das rückgängig."],
  close: ["Close", "Schließen"],
  cancel: ["Cancel", "Abbrechen"],
  quoted: ["“{name}”", "„{name}“"],
  renamed: ["Renamed to “{name}”.", "In „{name}“ umbenannt."],
  deleted: ["Deleted {what}.", "{what} gelöscht."],
  deletedToBin: [
    "Deleted {what}. Kept in the bin for {count} day.|Deleted {what}. Kept in the bin for {count} days.",
    "{what} gelöscht. Noch {count} Tag im Papierkorb.|{what} gelöscht. Noch {count} Tage im Papierkorb.",
  ],
  deleteTitle: ["Delete {what} for good?", "{what} endgültig löschen?"],
  deleteText: [
    "This server keeps no deleted files. Nobody can restore it afterwards.",
    "Dieser Server bewahrt gelöschte Dateien nicht auf. Danach kann das niemand wiederherstellen.",
  ],
  deleteForever: ["Delete for good", "Endgültig löschen"],
  cannotDelete: ["Cannot delete {what}.", "{what} lässt sich nicht löschen."],
  cannotDownload: ["Cannot download {what}.", "{what} lässt sich nicht herunterladen."],
  cannotUndo: ["Cannot undo this.", "Das lässt sich nicht rückgängig machen."],
  nameEmpty: ["Enter a name.", "Geben Sie einen Namen ein."],
  nameSlash: ["A name cannot contain “/”.", "Ein Name darf kein „/“ enthalten."],
  nameDots: ["This name has a special meaning. Choose another one.", "Dieser Name hat eine besondere Bedeutung."],
  nameLong: ["This name is too long.", "Dieser Name ist zu lang."],
  nameTaken: ["“{name}” exists already.", "„{name}“ gibt es schon."],

  // Bin
  restore: ["Restore", "Wiederherstellen"],
  show: ["Show", "Anzeigen"],

  // Share links
  share: ["Share", "Teilen"],
  shares: ["Shared links", "Geteilte Links"],
  shareTitle: ["Share {what}", "{what} teilen"],
  never: ["Never", "Nie"],
  optional: ["Optional", "Optional"],
  noLimit: ["No limit", "Unbegrenzt"],
  link: ["Link", "Link"],
  ends: ["Ends", "Endet"],

  // Tables and forms
  showMore: ["Show more", "Mehr anzeigen"],
  nothingMatches: ["Nothing matches the filter.", "Nichts passt zum Filter."],
  unit: ["Unit of {name}", "Einheit für {name}"],
  copyValue: ["Copy {name}", "{name} kopieren"],
  valueCopied: ["Copied.", "Kopiert."],
  done: ["Done", "Fertig"],

  // Uploads
  upload: ["Upload", "Hochladen"],
  uploadFiles: ["Upload files", "Dateien hochladen"],
  uploadFolder: ["Upload folder", "Ordner hochladen"],
  uploads: ["Uploads", "Uploads"],
  progress: ["Progress of all uploads", "Fortschritt aller Uploads"],
  uploading: ["Uploading {done} of {count}", "{done} von {count} wird hochgeladen"],
  uploadsPaused: ["Paused at {done} of {count}", "Angehalten bei {done} von {count}"],
  uploadsDone: [
    "{count} file uploaded|{count} files uploaded",
    "{count} Datei hochgeladen|{count} Dateien hochgeladen",
  ],
  uploadsStored: ["{count} uploaded", "{count} hochgeladen"],
  uploadsFailed: [
    "{count} file failed|{count} files failed",
    "{count} Datei fehlgeschlagen|{count} Dateien fehlgeschlagen",
  ],
  uploadsInterrupted: [
    "{count} file is unfinished|{count} files are unfinished",
    "{count} Datei ist unvollständig|{count} Dateien sind unvollständig",
  ],
  timeLeft: ["{time} left", "noch {time}"],
  waitingForServer: ["waiting for the server", "warte auf den Server"],
  announcedPercent: ["{count} % uploaded", "{count} % hochgeladen"],
  waiting: ["waiting", "wartet"],
  paused: ["paused", "angehalten"],
  interrupted: ["Select this file again to continue", "Zum Fortsetzen erneut auswählen"],
  selectFolderAgain: [
    "Select the folder “{name}” again to continue with {count} file.|" +
      "Select the folder “{name}” again to continue with {count} files.",
    "Wählen Sie den Ordner „{name}“ erneut aus, um {count} Datei fortzusetzen.|" +
      "Wählen Sie den Ordner „{name}“ erneut aus, um {count} Dateien fortzusetzen.",
  ],
  selectFilesAgain: [
    "Select “{name}” again to continue.|Select “{name}” again to continue with {count} files.",
    "Wählen Sie „{name}“ erneut aus, um fortzufahren.|Wählen Sie „{name}“ erneut aus, um {count} Dateien fortzusetzen.",
  ],
  selectFolder: ["Select folder", "Ordner auswählen"],
  selectFiles: ["Select files", "Dateien auswählen"],
  discard: ["Discard", "Verwerfen"],
  otherFilesTitle: ["These are other files", "Das sind andere Dateien"],
  otherFilesText: [
    "None of them belongs to the unfinished upload of “{name}”.",
    "Keine davon gehört zum unvollständigen Upload von „{name}“.",
  ],
  selectAgain: ["Select again", "Erneut auswählen"],
  pause: ["Pause", "Anhalten"],
  pauseAll: ["Pause all", "Alle anhalten"],
  resumeAll: ["Continue all", "Alle fortsetzen"],
  cancelAll: ["Cancel all", "Alle abbrechen"],
  cancelAllTitle: ["Cancel the uploads?", "Uploads abbrechen?"],
  cancelAllText: [
    "{count} file is not stored yet.|{count} files are not stored yet.",
    "{count} Datei ist noch nicht gespeichert.|{count} Dateien sind noch nicht gespeichert.",
  ],
  pauseFile: ["Pause {name}", "{name} anhalten"],
  resumeFile: ["Continue {name}", "{name} fortsetzen"],
  retryFile: ["Try {name} again", "{name} erneut versuchen"],
  cancelFile: ["Cancel {name}", "{name} abbrechen"],
  hideList: ["Hide list", "Liste ausblenden"],
  showList: ["Show list", "Liste anzeigen"],
  fileChanged: [
    "The file has changed or was removed. Upload it again.",
    "Die Datei wurde geändert oder entfernt. Laden Sie sie neu hoch.",
  ],
  dropFailed: ["The browser cannot read what you have dropped.", "Der Browser kann das Abgelegte nicht lesen."],
  cannotUpload: ["Cannot upload this.", "Das lässt sich nicht hochladen."],

  // Reasons of errors
  offline: ["No connection to the server. Trying again.", "Keine Verbindung zum Server. Neuer Versuch läuft."],
  reasonOffline: [
    "The server cannot be reached. Check your connection.",
    "Der Server ist nicht erreichbar. Prüfen Sie die Verbindung.",
  ],
  reasonSession: ["Log in again.", "Melden Sie sich neu an."],
  reasonRight: ["Your account does not have this right.", "Ihr Konto hat dieses Recht nicht."],
  reasonInBucket: ["A folder that is stored in a bucket cannot move.", "Ein Ordner im Bucket kann nicht umziehen."],
  reasonReadOnly: ["The bucket of this folder is read-only.", "Der Bucket dieses Ordners ist schreibgeschützt."],
  reasonGone: ["It no longer exists.", "Das gibt es nicht mehr."],
  reasonSlow: ["The connection was too slow.", "Die Verbindung war zu langsam."],
  reasonTaken: [
    "The name is taken, or a file is where a folder must be.",
    "Der Name ist vergeben, oder eine Datei steht an der Stelle eines Ordners.",
  ],
  reasonTooLarge: [
    "That is too much at once. Select fewer items.",
    "Das ist zu viel auf einmal. Wählen Sie weniger aus.",
  ],
  reasonLocked: [
    "Somebody else is working on it. Try again later.",
    "Jemand anderes arbeitet daran. Versuchen Sie es später.",
  ],
  reasonBusy: [
    "The server is busy. Try again in a moment.",
    "Der Server ist beschäftigt. Versuchen Sie es gleich noch einmal.",
  ],
  reasonThrottled: [
    "Too many attempts. Wait {count} second.|Too many attempts. Wait {count} seconds.",
    "Zu viele Versuche. Warten Sie {count} Sekunde.|Zu viele Versuche. Warten Sie {count} Sekunden.",
  ],
  reasonQuota: [
    "Your space is used up. Delete files, or ask for more.",
    "Ihr Speicherplatz ist belegt. Löschen Sie Dateien, oder fragen Sie nach mehr.",
  ],
  reasonAboveLimit: ["{size} is more than your limit of {limit}.", "{size} sind mehr als Ihr Limit von {limit}."],
  reasonNoRoom: ["No room for {size} in your {limit}.", "Kein Platz für {size} in Ihren {limit}."],
  reasonBytes: ["It does not fit into your {limit}.", "Das passt nicht in Ihre {limit}."],
  reasonFileCount: [
    "Your limit of {count} files and folders is reached.",
    "Ihr Limit von {count} Dateien und Ordnern ist erreicht.",
  ],
  reasonTakenMeanwhile: [
    "Another file has got this name meanwhile. Select yours again.",
    "Eine andere Datei hat inzwischen diesen Namen. Wählen Sie Ihre erneut aus.",
  ],
  reasonSentBefore: [
    "This name is taken. Rename the file, and send it again.",
    "Der Name ist vergeben. Benennen Sie die Datei um.",
  ],
  reasonOtherAccount: ["Another account has logged in.", "Ein anderes Konto hat sich angemeldet."],
  reasonDisk: ["The disk of the server is full.", "Die Festplatte des Servers ist voll."],
  reasonRefused: ["The server has refused it: {detail}.", "Der Server hat das abgelehnt: {detail}."],
  reasonServer: [
    "The server has failed. Its log has the cause (request {id}).",
    "Der Server hat einen Fehler. Die Ursache steht in seinem Log (Anfrage {id}).",
  ],
};

const LANGUAGES = ["en", "de"];
const LANGUAGE_KEY = "language";

const chosen = localStorage.getItem(LANGUAGE_KEY);
const preferred = navigator.languages.map((tag) => tag.slice(0, 2)).find((tag) => LANGUAGES.includes(tag));
const column = Math.max(0, LANGUAGES.indexOf(chosen ?? preferred));

/** Language of texts, numbers and times. The region of the browser decides if a date begins with the day. */
export const language =
  navigator.languages.find((tag) => tag.startsWith(LANGUAGES[column])) ?? LANGUAGES[column];

const numbers = new Intl.NumberFormat(language);

/** Adds the texts of a page that has its own. */
export function addTexts(texts) {
  Object.assign(TEXTS, texts);
}

/** Returns a text with its values. */
export function t(key, values = {}) {
  const forms = TEXTS[key][column].split("|");
  const text = values.count === 1 ? forms[0] : forms.at(-1);
  return text.replace(/\{(\w+)\}/g, (_, name) => {
    const value = values[name];
    return typeof value === "number" ? numbers.format(value) : value;
  });
}

/** Shows the page in the other language. */
export function changeLanguage() {
  localStorage.setItem(LANGUAGE_KEY, LANGUAGES[1 - column]);
  location.reload();
}
