// Sizes, times and names as people read them.

import { language, t } from "./texts.js";

const DAY_MS = 86_400_000;
const UNITS = ["B", "KB", "MB", "GB", "TB", "PB"];

// Creating a format takes longer than filling a row of the list, so each exists once.
const WHOLE = new Intl.NumberFormat(language, { maximumFractionDigits: 0 });
const ONE_DIGIT = new Intl.NumberFormat(language, { maximumFractionDigits: 1 });
const PERCENT = new Intl.NumberFormat(language, { style: "percent" });
const TIME = new Intl.DateTimeFormat(language, { hour: "2-digit", minute: "2-digit" });
const DAY = new Intl.DateTimeFormat(language, { day: "numeric", month: "short" });
const DAY_OF_YEAR = new Intl.DateTimeFormat(language, { day: "numeric", month: "short", year: "numeric" });
const FULL_TIME = new Intl.DateTimeFormat(language, { dateStyle: "full", timeStyle: "medium" });

/** Returns a size as in "4.2 MB". A kilobyte has 1,000 bytes, as on the labels of disks and in Finder. */
export function formatSize(bytes) {
  let [value, unit] = [bytes, 0];
  while (value >= 999.5 && unit < UNITS.length - 1) [value, unit] = [value / 1000, unit + 1];
  const format = unit === 0 || value >= 99.95 ? WHOLE : ONE_DIGIT;
  return `${format.format(value)} ${UNITS[unit]}`;
}

export function formatNumber(count) {
  return WHOLE.format(count);
}

export function formatPercent(part, whole) {
  // A file is complete when the server has confirmed it, not when its last byte is on the way.
  const percent = whole === 0 ? 0 : Math.min(99, Math.floor((part / whole) * 100));
  return PERCENT.format(percent / 100);
}

export function formatSpeed(bytesPerSecond) {
  return `${formatSize(bytesPerSecond)}/s`;
}

/** Returns a duration that is worth reading: "5 s", "3 min", "2 h 10 min". */
export function formatDuration(seconds) {
  const minutes = Math.round(seconds / 60);
  if (seconds < 55) return t("seconds", { count: Math.max(1, Math.round(seconds)) });
  if (minutes < 60) return t("minutes", { count: Math.max(1, minutes) });
  return t("hours", { count: Math.floor(minutes / 60), minutes: minutes % 60 });
}

/** Returns a time as in "Today, 14:03", "12 Nov, 14:03" or "12 Nov 2024". */
export function formatTime(milliseconds, now = Date.now()) {
  const date = new Date(milliseconds);
  const time = TIME.format(date);
  const midnight = new Date(now).setHours(0, 0, 0, 0);
  if (milliseconds >= midnight && milliseconds < midnight + DAY_MS) return t("today", { time });
  if (milliseconds >= midnight - DAY_MS && milliseconds < midnight) return t("yesterday", { time });
  const isThisYear = date.getFullYear() === new Date(now).getFullYear();
  const isNear = Math.abs(milliseconds - now) < 30 * DAY_MS;
  return isThisYear || isNear ? `${DAY.format(date)}, ${time}` : DAY_OF_YEAR.format(date);
}

/** Returns a time with all its parts, for tooltips. */
export function formatFullTime(milliseconds) {
  return FULL_TIME.format(new Date(milliseconds));
}

/**
 * Returns a name as it may be shown. Characters that reverse the direction of text would let "photo\u202Egpj.exe" look
 * like a picture, so they and other invisible ones are replaced.
 */
export function visibleName(name) {
  return name.replace(/[\p{Cc}\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/gu, "\ufffd");
}

const KINDS = {
  image: "avif bmp gif heic ico jfif jpeg jpg png psd raw svg tif tiff webp",
  video: "avi m4v mkv mov mp4 mpeg mpg ogv webm wmv",
  audio: "aac aif aiff flac m4a mid mp3 oga ogg opus wav wma",
  pdf: "pdf",
  archive: "7z bz2 gz iso jar rar tar tgz xz zip zst",
  sheet: "csv numbers ods tsv xls xlsm xlsx",
  code: "c cpp cs css go h html java js json kt lua mjs php pl py rb rs sh sql swift toml ts tsx xml yaml yml",
  text: "asc conf doc docx eml ini log md nfo odt pages rtf srt tex txt",
};
const KIND_OF_EXTENSION = new Map(
  Object.entries(KINDS).flatMap(([kind, extensions]) => extensions.split(" ").map((extension) => [extension, kind])),
);

/** Returns the lower-case extension of a name, or an empty text. */
export function extensionOf(name) {
  return /[^.]\.([^.]+)$/.exec(name)?.[1].toLowerCase() ?? "";
}

/** Returns the kind of an entry, which selects its icon. */
export function kindOf({ type, name }) {
  return type === "directory" ? "directory" : (KIND_OF_EXTENSION.get(extensionOf(name)) ?? "file");
}
