// Texts of the page of a share link, in English and German.

import { addTexts } from "/web/texts.js";

addTexts({
  // The link
  title: ["Shared files", "Geteilte Dateien"],
  expires: ["Available until {time}", "Verfügbar bis {time}"],
  downloadsLeft: ["{count} download left|{count} downloads left", "Noch {count} Download|Noch {count} Downloads"],
  uploadsLeft: ["Up to {count} file|Up to {count} files", "Bis zu {count} Datei|Bis zu {count} Dateien"],
  bytesLeft: ["Up to {size} in all", "Bis zu {size} insgesamt"],

  // Files
  view: ["View", "Ansehen"],
  viewName: ["View {name}", "{name} ansehen"],
  downloadSelected: ["Download {count} item|Download {count} items", "{count} Eintrag laden|{count} Einträge laden"],
  noDownloads: [
    "This link allows no further download. Ask the person who sent it for a new one.",
    "Dieser Link erlaubt keinen weiteren Download. Fragen Sie die Person, die ihn geschickt hat, nach einem neuen.",
  ],
  entryIsGone: ["This is no longer here.", "Das ist nicht mehr da."],
  tooManySelected: [
    "These are too many for one download. Select fewer, or download all.",
    "Das sind zu viele für einen Download. Wählen Sie weniger aus, oder laden Sie alles herunter.",
  ],
  folderIsGone: ["This folder does not exist any more.", "Diesen Ordner gibt es nicht mehr."],
  toTop: ["Show all shared files", "Alle geteilten Dateien anzeigen"],
  downloadAll: ["Download all", "Alles herunterladen"],
  downloadName: ["Download {name}", "{name} herunterladen"],
  openFolder: ["Open folder {name}", "Ordner {name} öffnen"],
  empty: ["Nothing is here yet.", "Hier ist noch nichts."],

  // Password and failures
  locked: ["This link has a password", "Dieser Link hat ein Passwort"],
  lockedText: [
    "You have got it from the person who shared the files.",
    "Sie haben es von der Person, die die Dateien teilt.",
  ],
  wrongPassword: ["This password is not right.", "Dieses Passwort stimmt nicht."],
  needsCookies: [
    "The password is right, but this browser blocks cookies. Allow them for this page.",
    "Das Passwort stimmt, aber dieser Browser blockiert Cookies. Erlauben Sie sie für diese Seite.",
  ],
  lockedAgain: ["Enter it again to continue.", "Geben Sie es noch einmal ein, um fortzufahren."],
  tlsNeeded: [
    "The server accepts passwords only over an encrypted connection. Open this page with https://.",
    "Der Server nimmt Passwörter nur verschlüsselt an. Öffnen Sie diese Seite mit https://.",
  ],
  tooManyTries: [
    "Too many attempts. Try again in {count} s.",
    "Zu viele Versuche. Versuchen Sie es in {count} s noch einmal.",
  ],
  gone: ["This link does not work any more", "Dieser Link funktioniert nicht mehr"],
  goneText: [
    "Ask the person who sent it for a new one.",
    "Fragen Sie die Person, die ihn geschickt hat, nach einem neuen.",
  ],
  failed: ["This page cannot be loaded", "Diese Seite lässt sich nicht laden"],
  failedText: ["The server cannot be reached, or is busy.", "Der Server ist nicht erreichbar oder beschäftigt."],
  tryAgain: ["Try again", "Erneut versuchen"],

  // Uploads
  send: ["Send files", "Dateien senden"],
  drop: ["Drop files or folders here", "Ziehen Sie Dateien oder Ordner hierher"],
  fromDevice: ["Photos or documents on this device", "Fotos oder Dokumente auf diesem Gerät"],
  chooseFiles: ["Choose files", "Dateien auswählen"],
  chooseFolder: ["Choose a folder", "Ordner auswählen"],
  sending: [
    "Sending {count} file|Sending {count} files",
    "{count} Datei wird gesendet|{count} Dateien werden gesendet",
  ],
  keepOpen: ["Keep this page open.", "Lassen Sie diese Seite geöffnet."],
  waiting: ["No connection. The upload continues by itself.", "Keine Verbindung. Das Senden geht von selbst weiter."],
  progress: ["Progress", "Fortschritt"],
  others: ["and {count} more", "und {count} weitere"],
  thanks: ["Thank you!", "Vielen Dank!"],
  senderName: ["Your name (optional)", "Ihr Name (optional)"],
  arrived: [
    "{count} file has arrived.|{count} files have arrived.",
    "{count} Datei ist angekommen.|{count} Dateien sind angekommen.",
  ],
  notSent: [
    "{count} file was not sent|{count} files were not sent",
    "{count} Datei wurde nicht gesendet|{count} Dateien wurden nicht gesendet",
  ],
  foldersArrived: [
    "{count} empty folder has arrived.|{count} empty folders have arrived.",
    "{count} leerer Ordner ist angekommen.|{count} leere Ordner sind angekommen.",
  ],
  tooLarge: [
    "It has {size}, and the link takes only {left} more.",
    "Sie hat {size}, der Link nimmt nur noch {left} an.",
  ],
  tooMuch: ["The link does not take so much.", "Der Link nimmt nicht so viel an."],
  badName: ["The server does not accept this name.", "Der Server nimmt diesen Namen nicht an."],
  unreadable: ["The file has changed or was removed.", "Die Datei wurde geändert oder entfernt."],
  closed: ["The link takes no more files.", "Der Link nimmt keine Dateien mehr an."],
  noSpace: ["The recipient has no space for {size}.", "Der Empfänger hat keinen Platz für {size}."],
  refused: ["The server has refused the file.", "Der Server hat die Datei abgelehnt."],
});
