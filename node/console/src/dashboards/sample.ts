// One device of many, whose readings and type stand for those of all.
import { askWithAssets } from '../lib/ask';
import { loaded, type Loaded } from '../lib/loaded.svelte';
import { statement } from '../lib/query';

/** The id of a device that matches a condition. Empty if there is none. */
export const sampleOf = (where: () => string | undefined): Loaded<string> =>
  loaded((signal) => {
    const condition = where();
    return condition === undefined
      ? undefined
      : askWithAssets(statement('TOP 1 deviceId', condition), signal).then(({ rows }) => rows[0]?.deviceId ?? '');
  });
