// Tables as CSV (RFC 4180) for spreadsheets. Devices and people choose the texts, so none may become a formula.

export type Cell = string | number | Date | undefined;

/** Where a spreadsheet may begin a formula. Some locales split at `;`, even inside quotes. */
const FORMULA = /(^|[;,])(?=[\s"]*[=+\-@＝＋－＠])/g;

function cell(value: Cell): string {
  if (typeof value === 'string')
    return `"${value
      .replace(/\p{Cc}/gu, ' ')
      .replace(FORMULA, "$1'")
      .replaceAll('"', '""')}"`;
  return value instanceof Date ? value.toISOString() : Number.isFinite(value) ? String(value) : '';
}

/** Times are in UTC. The byte order mark tells Excel that the text is UTF-8. */
export const csv = (rows: Cell[][]): string => `\ufeff${rows.map((row) => `${row.map(cell).join(',')}\r\n`).join('')}`;

/** Saves a file in the browser. */
export function download(name: string, rows: Cell[][]): void {
  const href = URL.createObjectURL(new Blob([csv(rows)], { type: 'text/csv' }));
  const stem =
    name
      .toLowerCase()
      .match(/[\p{L}\p{N}]+/gu)
      ?.join('-')
      .slice(0, 64) ?? 'chart';
  Object.assign(document.createElement('a'), { href, download: `${stem}.csv` }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
