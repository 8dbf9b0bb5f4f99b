// Texts of the profile in English and German.

import { addTexts } from "/web/texts.js";

addTexts({
  // Connection
  ownConnection: ["Connect a program", "Programm verbinden"],
  ownConnectionText: [
    "FileZilla, WinSCP and other programs reach the same files. Use your password or an SSH key.",
    "FileZilla, WinSCP und andere Programme erreichen dieselben Dateien, mit Ihrem Passwort oder einem SSH-Schlüssel.",
  ],
  ownConnectionNeedsKey: [
    "FileZilla, WinSCP and other programs reach the same files. They need an SSH key or an app password.",
    "FileZilla, WinSCP und andere Programme erreichen dieselben Dateien, mit SSH-Schlüssel oder App-Passwort.",
  ],
  ownConnectionOfUser: [
    "Programs log in to the REST API with your three keys.",
    "Programme melden sich mit Ihren drei Schlüsseln an der REST-API an.",
  ],
  copyOwnDetails: ["Copy all", "Alles kopieren"],
  ownHost: ["Host", "Host"],
  ownLogin: ["Login name", "Anmeldename"],
  ownSftpPort: ["SFTP port", "SFTP-Port"],
  ownFtpPort: ["FTP port (explicit TLS)", "FTP-Port (explizites TLS)"],
  ownFtpsPort: ["FTPS port (implicit TLS)", "FTPS-Port (implizites TLS)"],
  ownHostKey: ["Host key ({type})", "Host-Schlüssel ({type})"],
  ownApiUrl: ["Address of the API", "Adresse der API"],
  ownApiDocs: ["API reference", "API-Referenz"],
  ownScopes: ["Scopes", "Berechtigungen"],
  ownScopesText: ["These keys may do the following.", "Diese Schlüssel dürfen Folgendes."],

  // Logging in again
  confirmLogin: ["Confirm that it is you", "Bestätigen Sie, dass Sie es sind"],
  confirmLoginText: [
    "This change needs a login with your own password within the last five minutes.",
    "Diese Änderung braucht eine Anmeldung mit Ihrem eigenen Passwort in den letzten fünf Minuten.",
  ],
  confirmAtProvider: [
    "This change needs a recent login at your organisation. You return to this page afterwards.",
    "Diese Änderung braucht eine neue Anmeldung bei Ihrer Organisation. Danach kommen Sie hierher zurück.",
  ],
  continueChange: ["Continue", "Weiter"],
  anyCode: ["From your app, or a recovery code.", "Aus Ihrer App, oder ein Wiederherstellungscode."],
  wrongOwnPassword: ["This is not your password.", "Das ist nicht Ihr Passwort."],
  wrongPasswordOrCode: [
    "The password or the code is wrong. Each code works only once.",
    "Das Passwort oder der Code ist falsch. Jeder Code gilt nur einmal.",
  ],
  notChanged: ["Nothing was changed: that needs a new login.", "Nichts geändert: Das braucht eine neue Anmeldung."],

  // Password
  ownPasswordText: ["You log in to this page with it.", "Damit melden Sie sich auf dieser Seite an."],
  ownPasswordInDirectory: [
    "You log in with the password of your organisation. Change it there.",
    "Sie melden sich mit dem Passwort Ihrer Organisation an. Ändern Sie es dort.",
  ],
  ownPasswordAtProvider: [
    "You log in through your organisation, which also manages your password and second factor.",
    "Sie melden sich über Ihre Organisation an. Sie verwaltet auch Ihr Passwort und den zweiten Faktor.",
  ],
  ownPasswordIsManaged: [
    "Only your administrator can change the password of this account.",
    "Nur Ihr Administrator kann das Passwort dieses Kontos ändern.",
  ],
  changeOwnPassword: ["Change password", "Passwort ändern"],
  changeOwnPasswordText: [
    "This logs out your other devices and programs, and removes your app passwords.",
    "Das meldet Ihre anderen Geräte und Programme ab und entfernt Ihre App-Passwörter.",
  ],
  ownCurrentPassword: ["Current password", "Bisheriges Passwort"],
  ownNewPassword: ["New password", "Neues Passwort"],
  ownRepeatedPassword: ["New password again", "Neues Passwort wiederholen"],
  ownPasswordLength: ["At least {count} characters", "Mindestens {count} Zeichen"],
  ownPasswordHint: ["Use at least {count} characters.", "Verwenden Sie mindestens {count} Zeichen."],
  ownPasswordsDiffer: ["The two passwords differ.", "Die beiden Passwörter sind verschieden."],
  ownPasswordChanged: ["Your password is changed.", "Ihr Passwort ist geändert."],

  // Keys and app passwords
  ownKeysValidUntil: [
    "Your SSH keys and app passwords work until {date}. Each login here extends that.",
    "Ihre SSH-Schlüssel und App-Passwörter gelten bis {date}. Jede Anmeldung hier verlängert das.",
  ],
  ownKeysAreRefused: [
    "Your organisation does not accept SSH keys and app passwords of this account at present.",
    "Ihre Organisation akzeptiert SSH-Schlüssel und App-Passwörter dieses Kontos zurzeit nicht.",
  ],
  addOwn: ["Add", "Hinzufügen"],
  removeOwn: ["Remove {name}", "{name} entfernen"],
  removeOwnNow: ["Remove", "Entfernen"],
  removeOwnTitle: ["Remove “{name}”?", "„{name}“ entfernen?"],
  removeOwnText: [
    "Programs that use it can no longer log in. Your open connections end.",
    "Programme können sich damit nicht mehr anmelden. Ihre offenen Verbindungen enden.",
  ],
  ownRemoved: ["Removed “{name}”", "„{name}“ entfernt"],
  ownKeys: ["SSH keys", "SSH-Schlüssel"],
  ownKeysText: ["Up to ten keys for SFTP without a password.", "Bis zu zehn Schlüssel für SFTP ohne Passwort."],
  addOwnKey: ["Add key", "Schlüssel hinzufügen"],
  ownPublicKey: ["Public key", "Öffentlicher Schlüssel"],
  ownPublicKeyHint: [
    "Paste the content of a file such as id_ed25519.pub. The program ssh-keygen creates one.",
    "Fügen Sie den Inhalt einer Datei wie id_ed25519.pub ein. Das Programm ssh-keygen erzeugt sie.",
  ],
  ownKeyIsPrivate: [
    "This is your private key. It was not sent; keep it secret. Paste the public one, whose file ends in .pub.",
    "Das ist Ihr privater Schlüssel. Er wurde nicht gesendet. Fügen Sie den öffentlichen ein (Endung .pub).",
  ],
  ownKeyIsInvalid: [
    "Paste one public key. It begins with ssh-ed25519, ecdsa-sha2 or ssh-rsa.",
    "Fügen Sie einen öffentlichen Schlüssel ein. Er beginnt mit ssh-ed25519, ecdsa-sha2 oder ssh-rsa.",
  ],
  ownKeyIsUnsupported: [
    "The server cannot use this key. It accepts complete keys of Ed25519, ECDSA, and RSA from 2,048 bits.",
    "Der Server lehnt den Schlüssel ab. Er nimmt vollständige Schlüssel mit Ed25519, ECDSA oder RSA ab 2048 Bit.",
  ],
  ownKeyExists: ["You have added this key already.", "Diesen Schlüssel haben Sie schon hinzugefügt."],
  ownKeyAdded: ["The key is added.", "Der Schlüssel ist hinzugefügt."],
  appPasswords: ["App passwords", "App-Passwörter"],
  appPasswordsText: [
    "Up to ten passwords for SFTP, FTP and WebDAV. Give each program its own, so that you can remove it alone.",
    "Bis zu zehn Passwörter für SFTP, FTP und WebDAV. Geben Sie jedem Programm ein eigenes.",
  ],
  addAppPassword: ["New app password", "Neues App-Passwort"],
  createAppPassword: ["Create", "Erstellen"],
  appPasswordNameHint: ["For example “FileZilla on my laptop”.", "Zum Beispiel „FileZilla auf meinem Laptop“."],
  appPasswordEnd: ["Last day (optional)", "Letzter Tag (optional)"],
  appPasswordIsPast: ["This day is over.", "Dieser Tag ist vorbei."],
  appPasswordCreated: ["Your app password", "Ihr App-Passwort"],
  appPasswordCreatedText: [
    "Enter it in your program now. It is not shown again.",
    "Tragen Sie es jetzt in Ihr Programm ein. Es wird nicht noch einmal angezeigt.",
  ],
  appPasswordSince: ["Created: {time}", "Erstellt: {time}"],
  appPasswordUntil: ["Expires: {time}", "Läuft ab: {time}"],
  appPasswordExpired: ["Expired: {time}", "Abgelaufen: {time}"],

  // Second factor
  ownTotp: ["Second factor", "Zweiter Faktor"],
  totpText: [
    "A code from your phone protects the account if somebody learns your password.",
    "Ein Code von Ihrem Telefon schützt das Konto, falls jemand Ihr Passwort erfährt.",
  ],
  totpOnText: [
    "Your password works only on this page, with a code. Programs need an SSH key or an app password.",
    "Ihr Passwort gilt nur auf dieser Seite, mit einem Code. Programme brauchen SSH-Schlüssel oder App-Passwort.",
  ],
  setUp: ["Set up", "Einrichten"],
  setUpTotp: ["Set up a second factor", "Zweiten Faktor einrichten"],
  mustEnrolText: [
    "The account {name} needs one before you can use it.",
    "Das Konto {name} braucht ihn, bevor Sie es nutzen können.",
  ],
  repeatTotp: ["Try again", "Erneut versuchen"],
  totpScan: [
    "Scan this code with an authenticator app on your phone.",
    "Scannen Sie diesen Code mit einer Authenticator-App auf Ihrem Telefon.",
  ],
  totpQrCode: ["QR code; opens the authenticator app", "QR-Code; öffnet die Authenticator-App"],
  totpType: ["Or enter this secret in the app:", "Oder geben Sie dieses Geheimnis in der App ein:"],
  totpSecret: ["Secret", "Geheimnis"],
  totpCode: ["Code that the app shows", "Code, den die App zeigt"],
  totpCodeIsWrong: [
    "This code is wrong. Check that the clock of your phone is right.",
    "Dieser Code ist falsch. Prüfen Sie, ob die Uhr Ihres Telefons richtig geht.",
  ],
  totpIsStale: [
    "Your account has changed meanwhile. Reload the page, and scan the new code.",
    "Ihr Konto wurde inzwischen geändert. Laden Sie die Seite neu, und scannen Sie den neuen Code.",
  ],
  turnTotpOn: ["Turn on", "Einschalten"],
  turnTotpOff: ["Turn off", "Ausschalten"],
  turnTotpOffTitle: ["Turn the second factor off?", "Zweiten Faktor ausschalten?"],
  turnTotpOffText: [
    "Your password alone then opens the account, and your recovery codes become invalid.",
    "Dann genügt Ihr Passwort allein, und Ihre Wiederherstellungscodes werden ungültig.",
  ],
  totpIsOn: ["The second factor is on.", "Der zweite Faktor ist eingeschaltet."],
  totpIsOff: ["The second factor is off.", "Der zweite Faktor ist ausgeschaltet."],
  totpIsRequired: [
    "The second factor is on. Your administrator requires it, and can reset it for a new phone.",
    "Der zweite Faktor ist eingeschaltet. Ihr Administrator verlangt ihn und kann ihn zurücksetzen.",
  ],
  recoveryCodes: ["Recovery codes", "Wiederherstellungscodes"],
  recoveryCodesText: [
    "If you lose your phone, each of these lets you log in once. Keep them safe: they are not shown again.",
    "Ohne Ihr Telefon können Sie sich mit jedem einmal anmelden. Bewahren Sie sie gut auf: Sie sehen sie nur jetzt.",
  ],
  copyRecoveryCodes: ["Copy", "Kopieren"],
  saveRecoveryCodes: ["Download", "Herunterladen"],
  recoveryCodesSaved: ["I have saved them", "Ich habe sie gesichert"],
});
