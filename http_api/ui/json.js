// Reshapes JSON as text. Parsing and printing it would round numbers, reorder fields and drop repeated ones. Pure.

/** Without a limit, the indentation of a deeply nested document would take quadratic space. */
const MAX_INDENT = 40;

const opens = (token) => token === "{" || token === "[";
const closes = (token) => token === "}" || token === "]";

function tokens(json) {
  const [found, pattern] = [[], /["{}[\],:]|[^\s"{}[\],:]+/g];
  for (let match = pattern.exec(json); match; match = pattern.exec(json)) {
    let end = pattern.lastIndex;
    // A pattern for whole strings overflows the stack on one with millions of escapes.
    if (match[0] === '"') {
      while (end < json.length && json[end] !== '"') end += json[end] === "\\" ? 2 : 1;
      pattern.lastIndex = ++end;
    }
    found.push(json.slice(match.index, end));
  }
  return found;
}

/** Returns why `text` is not JSON, or null if it is. The other functions need valid JSON. */
export function syntaxError(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return error.message;
  }
}

export const isDocument = (text) => /^\s*[{[]/.test(text) && !syntaxError(text);

export const compact = (json) => tokens(json).join("");

export function indented(json) {
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}`;
  return tokens(json).map((token, at, all) => {
    if (opens(token)) return depth++, closes(all[at + 1]) ? token : token + newLine();
    if (closes(token)) return depth--, opens(all[at - 1]) ? token : newLine() + token;
    return token === "," ? `,${newLine()}` : token === ":" ? ": " : token;
  }).join("");
}

/** Returns the compact text of each element of an array, or of each name and value of an object in turn. */
export function elements(json) {
  const found = [""];
  let depth = 0;
  for (const token of tokens(json).slice(1, -1)) {
    depth += Number(opens(token)) - Number(closes(token));
    if (depth === 0 && (token === "," || token === ":")) found.push("");
    else found[found.length - 1] += token;
  }
  return found[0] ? found : [];
}

/** Returns the fields of an object, as pairs of a name and the text of a value. */
export const fields = (json) => elements(json).flatMap((text, at, all) => (at % 2 ? [] : [[JSON.parse(text), all[at + 1]]]));

/** The reverse of `fields`. */
export const object = (pairs) => `{${pairs.map(([name, json]) => `${JSON.stringify(name)}:${json}`).join(",")}}`;
