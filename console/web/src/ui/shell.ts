// Builds the command lines that the console shows for copying.

/** Quotes a word for a POSIX shell, if it needs it. */
export function quoted(word: string): string {
  return /^[\w.,:/@=%+-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

type Option = string | number | boolean | undefined | readonly string[];

/** Builds a `shardline` command. Options that are undefined, false or empty are left out. */
export function command(words: readonly string[], options: Record<string, Option> = {}): string {
  const flags = Object.entries(options).flatMap(([name, value]) => {
    const flag = `--${name.replaceAll("_", "-")}`;
    if (value === undefined || value === false || value === "") return [];
    if (value === true) return [flag];
    return typeof value === "object" ? value.flatMap((one) => [flag, one]) : [flag, String(value)];
  });
  return ["shardline", ...words, ...flags].map(quoted).join(" ");
}
