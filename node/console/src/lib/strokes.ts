// How the lines of one chart differ: in colour, dashes and marker. Dashes are lost in a noisy line, and colours in print.

/** The colours of alarms are not among them. A marker is a path around 0,0. */
export const STROKES = [
  { token: 'accent', dash: [], marker: 'M-4 0a4 4 0 108 0a4 4 0 10-8 0' },
  { token: 'ink', dash: [7, 3], marker: 'M-1.5-4.5h3v3h3v3h-3v3h-3v-3h-3v-3h3z' },
  { token: 'fourth', dash: [], marker: 'M-4.5-3.5h9l-4.5 8z' },
  { token: 'third', dash: [2, 2.5], marker: 'M-4-4h8l-3 4 3 4h-8l3-4z' },
];
