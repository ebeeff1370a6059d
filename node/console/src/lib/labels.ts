// The labels of assets by their names. A twin does not have them, so the picker of a dashboard loads them for its widgets.
import { SvelteMap } from 'svelte/reactivity';

export const labels = new SvelteMap<string, string>();
