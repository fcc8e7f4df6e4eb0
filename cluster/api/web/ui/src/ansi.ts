// Terminal escape sequences in logs. Only the text color and weight are kept, as a fixed set of class names.

/** Control sequences, strings such as titles and hyperlinks, other escapes, and control characters. */
const controls =
  // biome-ignore lint/suspicious/noControlCharactersInRegex: that is what it removes
  /\x1b(?:\[[0-?]*[ -/]*[@-~]|[\]PX^_][^\x07\x1b]*(?:\x07|\x1b\\)|[ -/]*[0-~])|[\x00-\x08\x0b-\x1f\x7f]/g;
// biome-ignore lint/suspicious/noControlCharactersInRegex: escape sequences start with ESC
const styleSequence = /\x1b\[([\d;:]*)m/;
const maxSpans = 200;

/** By the bits red, green and blue. Black and white keep the page's color, which is legible in both themes. */
const hues = ["", "red", "green", "yellow", "blue", "magenta", "cyan", ""];

export function stripControls(text: string) {
  return text.replace(controls, "");
}

function hueOfChannels(channels: number[]) {
  const [low, high] = [Math.min(...channels), Math.max(...channels)];
  if (high - low < 40) return "";
  return hues[channels.reduce((bits, value, i) => bits | (value > (low + high) / 2 ? 1 << i : 0), 0)];
}

/** Removes the parameters of a 256-color or RGB code from the list, and returns the nearest hue. */
function takeExtendedHue(codes: number[]) {
  if (codes.shift() === 2) return hueOfChannels(codes.splice(0, 3));
  const index = codes.shift() ?? 0;
  if (index < 16) return hues[index % 8];
  return index > 231 ? "" : hueOfChannels([36, 6, 1].map((unit) => (Math.floor((index - 16) / unit) % 6) * 51));
}

/** Splits a line into runs of one style. A style ends with its line. */
export function styledSpans(line: string): { text: string; classes: string }[] {
  const parts = line.split(styleSequence);
  if (parts.length > 2 * maxSpans) return [{ text: stripControls(line), classes: "" }];
  let hue: string | undefined;
  let isBold = false;
  return parts.flatMap((part, i) => {
    if (i % 2 === 0)
      return part
        ? [{ text: stripControls(part), classes: `${hue ? `ansi-${hue}` : ""}${isBold ? " ansi-bold" : ""}` }]
        : [];
    const codes = part.split(/;|:+/).map(Number);
    for (let code = codes.shift(); code !== undefined; code = codes.shift()) {
      if (code === 0 || code === 39) hue = "";
      if (code === 0 || code === 1 || code === 22) isBold = code === 1;
      if ((code >= 30 && code <= 37) || (code >= 90 && code <= 97)) hue = hues[code % 10];
      if (code === 38) hue = takeExtendedHue(codes);
      if (code === 48 || code === 58) takeExtendedHue(codes);
    }
    return [];
  });
}
