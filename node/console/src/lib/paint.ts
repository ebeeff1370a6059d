// Draws charts before the next frames, a few at a time. Many charts that change at once would otherwise make one long task, and the page
// would not answer meanwhile.

/** How long the charts of one frame may take, in ms. The last one may end later. */
const BUDGET = 8;
const waiting = new Set<() => void>();
let isPlanned = false;

function plan(): void {
  if (isPlanned || !waiting.size) return;
  isPlanned = true;
  requestAnimationFrame(paint);
}

function paint(): void {
  const begun = performance.now();
  try {
    for (const draw of waiting) {
      waiting.delete(draw);
      draw();
      if (performance.now() - begun > BUDGET) break;
    }
  } finally {
    // A chart that throws must not freeze the others.
    isPlanned = false;
    plan();
  }
}

/** Calls `draw` soon. If it waits already, it is called once. */
export function soon(draw: () => void): void {
  waiting.add(draw);
  plan();
}

export const never = (draw: () => void): void => void waiting.delete(draw);

/** Resolves in a task of its own. The code after an ordinary `await` would lengthen the task that has produced the value. */
export const inNextTask = <T>(value: T): Promise<T> => new Promise((done) => setTimeout(() => done(value)));
